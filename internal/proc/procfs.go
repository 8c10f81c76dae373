package proc

import "github.com/lampause/lampause/internal/kernel/procfs"

// Names of package procfs, for callers that do not import it yet.
type (
	Map         = procfs.Map
	Status      = procfs.Status
	Stat        = procfs.Stat
	FDInfo      = procfs.FDInfo
	EpollTarget = procfs.EpollTarget
	Watch       = procfs.Watch
	WatchedFile = procfs.WatchedFile
	Lock        = procfs.Lock
	LockKind    = procfs.LockKind
	Links       = procfs.Links
)

// Names of package procfs, for callers that do not import it yet.
const (
	AIOPath   = procfs.AIOPath
	LockPOSIX = procfs.LockPOSIX
	LockOFD   = procfs.LockOFD
	LockFlock = procfs.LockFlock
	LockLease = procfs.LockLease
)

// Names of package procfs, for callers that do not import it yet.
var (
	Maps           = procfs.Maps
	SMaps          = procfs.SMaps
	ParseMaps      = procfs.ParseMaps
	Tasks          = procfs.Tasks
	FDs            = procfs.FDs
	Children       = procfs.Children
	Tree           = procfs.Tree
	Find           = procfs.Find
	ReadStatus     = procfs.ReadStatus
	ParseStatus    = procfs.ParseStatus
	ReadStat       = procfs.ReadStat
	ReadThreadStat = procfs.ReadThreadStat
	ParseStat      = procfs.ParseStat
	Ending         = procfs.Ending
	ReadFDInfo     = procfs.ReadFDInfo
	ParseFDInfo    = procfs.ParseFDInfo
	ParseLock      = procfs.ParseLock
	Locks          = procfs.Locks
	Root           = procfs.Root
	OwnRoot        = procfs.OwnRoot
)
