package version

import "strings"

// Numbered returns text with "release 0.3" and the like in place of the commits of releases.
// Stored results and git go by the commit; docs/compatibility.md has the table.
func Numbered(text string) string {
	return strings.NewReplacer(
		"138f889", "release 0.1",
		"88cbb015", "release 0.2",
		"c984175b", "release 0.3",
		"2683f688", "release 0.4",
		"6bf084af", "release 0.5",
	).Replace(text)
}
