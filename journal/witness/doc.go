// Package witness has a journal record the previous state of a file before a call of a job's process changes it.
//
// It lives in the init of the processes' pid namespace, and gets their calls from package intercept.
// Reads run as if there were no witness, and so do writes, except those to
// large files of the last checkpoint. Such files get descriptors from a range that the filter knows, which are not the
// lowest that are free. Where nodes share files over NFS, opens for reading are announced too, and go on: see
// journal.Journal.Reading.
//
// The program makes its own calls. The witness answers one only if it has to fail for a missing or taken name, or opens
// a large file, and only for a process with the same rights as its own.
package witness
