package procfs

import "debug/elf"

// DynamicNames returns the names of the symbols that the executable of a process imports or exports. Each ends with
// a zero byte, and may be the tail of another. There are none if the file is static, or may not be read.
func DynamicNames(pid int) []byte {
	f, err := elf.Open(Path(pid, "exe"))
	if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }() // read only
	table := f.Section(".dynstr")
	if table == nil {
		return nil
	}
	names, _ := table.Data() // none, if the file is damaged
	return names
}
