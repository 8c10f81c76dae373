// Package image is the stored state of the processes of one pod at one epoch:
// the vocabulary (process.go, manifest.go), the file format (format.go), what
// epochs share (keep.go, share.go) and the store on disk (jobdir.go, store.go).
//
// # Layout
//
//	STATE/jobs/JOB/USED               highest epoch number that was removed, decimal
//	STATE/jobs/JOB/EPOCH/COMMITTED    the log committed this epoch (Commit)
//	STATE/jobs/JOB/EPOCH/podN/manifest
//	STATE/jobs/JOB/EPOCH/podN/pPID-E.pages    memory of one process, written by epoch E
//	STATE/jobs/JOB/EPOCH/podN/oID-E.pages     contents of one Object, likewise
//	STATE/jobs/JOB/EPOCH/podN/u1-E.pages      copies of the user's code and small inputs, likewise
//	STATE/jobs/JOB/EPOCH/podN/s1-E.pages      contents of the scratch files, likewise
//	STATE/jobs/JOB/EPOCH/podN/xSUM.pages      a program of lampause that runs in the job (Helper)
//	STATE/jobs/JOB/xSUM.pages                 another link to it, for other pods and epochs
//
// Directories are 0700, files 0600. A pod directory is written under a
// temporary name, every file of it is synced, it is renamed, and its parent is
// synced: it exists whole or not at all. Names are made here and never taken
// from a peer; every file is opened beneath its directory with openat2
// (RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS).
//
// A directory on shared storage (lam checkpoint --to) has the layout of STATE/jobs/JOB. A job that
// is restarted from there gets another number, so an image carries the number under which it was
// written, which is not compared with the directory's.
//
// # Epochs that share files
//
// A page file stores the pages that its epoch wrote, and an index of all pages
// of the process, also of those in the files of earlier epochs. Those files are
// hard links in the directory of the epoch. So
//
//   - every epoch is whole by itself: it is opened, checked, sent and restored
//     without reading any other epoch;
//   - removing an epoch takes nothing from the others: the file system counts
//     the links, and a crash cannot make the count wrong;
//   - nothing has to be merged. The pages of the least used files are written again
//     when less than a quarter of a file is needed, or the shared files of an epoch would
//     hold more unneeded pages than its base has pages, or be more than eight per
//     process. So the files of an epoch are at most about twice as large as a whole
//     image, and no larger than one if nearly everything changed;
//   - a node that receives an epoch links what it has, by name, size and
//     digest, and is sent the rest, which may be everything.
//
// The caller alone knows which pages are unchanged (pause tracks writes). The first
// epoch, and one whose base cannot be read, is written whole. Where links are refused,
// everything is written and sent. Chains of differences, the usual way, would need an
// order of deletion, a merge that reads and writes all again, and every member of the
// chain at a restore.
//
// The price: a file that is damaged on a disk is damaged for all epochs on that
// node that link it. So each new epoch reads the files that it shares: a part of them if they are very large
// (recheck.go), but all of one that was modified. A receiver replaces what fails, in
// all its epochs (heal.go); a writer's caller writes all memory again. Damage that is
// still there is found before anything is restored. Other nodes have inodes of their own,
// from which SetAside and Receive heal the image.
//
// # Room
//
// Every writer and receiver asks a gauge (room.go) before and while it writes.
//
// # Checks
//
//	what            covers                         promises
//	XXH3 of a page  4096 bytes, unpacked           no error of disk, memory or network; nothing against intent
//	XXH3 of index   segments, runs, sums           the same
//	XXH3 of trailer trailer and header, thereby    that the file is the one of that epoch, pod and
//	                index, thereby all pages       process, and the very one that the manifest means (Tails)
//	digest          a whole file (digest.go)       also against intent, as the log has the listDigest
//	listDigest      names, sizes, digests          identity of an image; SetDigest that of an epoch
//
// Every byte is hashed by XXH3 and BLAKE3 before (layout.go) or while it is written, and by XXH3 when it is read back
// (readback.go, verifier.go) or received. A received manifest must have the SHA-256 that the log says; it
// vouches for the trailers, and they for the rest. Reader.Verify checks all XXH3 at
// memory speed, before a recovery touches anything. Reader.VerifyDigests checks all
// digests, before a restart of all ranks, when none is left to vouch for the images.
//
// # Concurrency
//
// A Writer's PageWriters may run in parallel, one goroutine each. A Reader and
// its PageReaders are safe for concurrent use. A JobDir is safe for concurrent
// use, also by several processes: all changes are atomic renames.
//
// The package knows nothing of how state is captured (pause) or rebuilt
// (migrate), and decides nothing: the scheduler's log says which epoch is committed or
// deleted.
package image
