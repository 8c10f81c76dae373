// Package unmapped reads and sets users and groups that a user namespace does not map.
//
// Without privilege, a namespace maps one user and one group (user_namespaces(7)). All others show as
// [Overflow], or as -1 in access control lists, and calls that name them fail with EINVAL. Tools take that for
// a lack of support: they drop the list or the group and keep the mode, which opens the file to other people.
//
// So a server stays outside of the namespaces, with the user's own rights and no others. It gets a descriptor
// of the file, and makes the call:
//
//	lam, or lamd unmapped  <-- socket, inherited --  init, supervisor
//
// The functions here use the server if the process has inherited its socket ([Pass]), and otherwise make the
// call themselves. Their ids are those outside. Both ends are one build, or the server is older: requests
// may only be added.
package unmapped
