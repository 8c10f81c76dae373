package web

import (
	"crypto/subtle"
	"net"
	"net/http"
	"strings"

	"github.com/lampause/lampause/internal/api/apierror"
)

// policy is the Content-Security-Policy: the page may load and request only from this server, and never turns
// text into HTML, whatever a rank prints.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// guarded refuses what did not come from a page of this server, or from somebody who typed
// its address, and tells the browser what the page may do.
func guarded(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		set := w.Header().Set
		set("Content-Security-Policy", policy)
		set("X-Content-Type-Options", "nosniff")
		set("Referrer-Policy", "no-referrer")
		set("Cross-Origin-Resource-Policy", "same-origin")
		set("Cross-Origin-Opener-Policy", "same-origin")
		set("Cache-Control", "no-store")
		if why := foreign(r); why != "" {
			apierror.Write(w, apierror.New(apierror.Forbidden, "%s", why))
			return
		}
		h.ServeHTTP(w, r)
	})
}

// foreign returns why a request cannot be from this page, "" if it can. A site whose name
// was made to lead to this machine (DNS rebinding) is recognised by that name. The
// port may differ, as ssh forwards another one.
func foreign(r *http.Request) string {
	if !loopback(r.Host) {
		return "this page is called 127.0.0.1 or localhost, not " + r.Host
	}
	if o := r.Header.Get("Origin"); o != "" && o != "http://"+r.Host {
		return "requests of other sites are not answered"
	}
	return ""
}

// loopback reports whether a Host header names this machine.
func loopback(host string) bool {
	name, _, err := net.SplitHostPort(host)
	if err != nil {
		name = strings.Trim(host, "[]")
	}
	ip := net.ParseIP(name)
	return name == "localhost" || ip != nil && ip.IsLoopback()
}

// withToken serves only requests that carry the token.
func (p *Page) withToken(h http.Handler) http.Handler {
	want := []byte("Bearer " + p.token)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if subtle.ConstantTimeCompare([]byte(r.Header.Get("Authorization")), want) != 1 {
			apierror.Write(w, apierror.New(apierror.Forbidden, "this needs the whole address that `lam web` printed"))
			return
		}
		h.ServeHTTP(w, r)
	})
}
