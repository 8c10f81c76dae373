package hostnet

import (
	"net/netip"
	"testing"
	"time"
)

func TestListenerCache(t *testing.T) {
	at, now := netip.MustParseAddrPort, time.Now()
	key, usual := listenerKey{"a", at("192.0.2.1:7000")}, answer{At: at("198.51.100.1:7000")}
	for name, c := range map[string]struct {
		found answer
		mac   string
		age   time.Duration
		want  bool
	}{
		"burst":           {usual, "a", listenerTTL / 2, true},
		"expired":         {usual, "a", listenerTTL, false},
		"replaced pod":    {usual, "b", 0, false},
		"no listener":     {answer{}, "a", 0, false},
		"substitute port": {answer{At: at("198.51.100.1:40000")}, "a", 0, false},
		"outside server":  {answer{At: usual.At, Outside: true}, "a", 0, false},
	} {
		var cache listenerCache
		cache.add(key, c.found, now)
		if got, ok := cache.find(listenerKey{c.mac, key.to}, now.Add(c.age)); ok != c.want || ok && got != c.found {
			t.Errorf("%s: %+v, %v", name, got, ok)
		}
	}
}
