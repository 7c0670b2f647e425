package daemon

import (
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// noLimit is the threshold for "unlimited", which cgroup v1 reports as a number near 2^63.
const noLimit = 1 << 62

// cgroupMemory returns the lowest memory limit among the cgroup (v1 or v2) of this process and its
// ancestors. root is the root of the file system. See cgroups(7) and proc_pid_mountinfo(5).
func cgroupMemory(root fs.FS) (limit int64, ok bool) {
	read := func(name string) string {
		text, _ := fs.ReadFile(root, strings.TrimPrefix(name, "/")) // a missing file means no limit
		return string(text)
	}
	limit = noLimit
	lowerLimit := func(text string) {
		if n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64); err == nil && n > 0 { // "max" means no limit
			limit = min(limit, n)
		}
	}
	mounts := read("/proc/self/mountinfo")
	for line := range strings.Lines(read("/proc/self/cgroup")) {
		fields := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3) // id:controllers:path
		if len(fields) < 3 || fields[1] != "" && !hasMemoryController(fields[1]) {
			continue
		}
		v2 := fields[1] == ""
		for _, dir := range cgroupDirs(mounts, fields[2], v2) {
			if v2 {
				lowerLimit(read(path.Join(dir, "memory.max")))
				lowerLimit(read(path.Join(dir, "memory.high")))
				continue
			}
			lowerLimit(read(path.Join(dir, "memory.limit_in_bytes")))
			// hierarchical_memory_limit includes ancestors that are not visible in a container.
			_, rest, _ := strings.Cut(read(path.Join(dir, "memory.stat")), "hierarchical_memory_limit ")
			inherited, _, _ := strings.Cut(rest, "\n")
			lowerLimit(inherited)
		}
	}
	return limit, limit < noLimit
}

func hasMemoryController(list string) bool {
	return slices.Contains(strings.Split(list, ","), "memory")
}

// unescapeMountPath decodes the octal escapes in a mountinfo path.
var unescapeMountPath = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace

// cgroupDirs returns the mounted directories of a cgroup and its ancestors.
func cgroupDirs(mounts, group string, v2 bool) (dirs []string) {
	for line := range strings.Lines(mounts) {
		before, after, _ := strings.Cut(line, " - ")
		mount, fsInfo := strings.Fields(before), strings.Fields(after) // id parent device root point ...; type source options
		if len(mount) < 5 || len(fsInfo) < 3 || v2 && fsInfo[0] != "cgroup2" || !v2 && (fsInfo[0] != "cgroup" || !hasMemoryController(fsInfo[2])) {
			continue
		}
		relPath, inside := strings.CutPrefix(group+"/", strings.TrimSuffix(unescapeMountPath(mount[3]), "/")+"/")
		if !inside || strings.HasPrefix(relPath, "../") {
			continue
		}
		dir := unescapeMountPath(mount[4])
		dirs = append(dirs, dir)
		for _, name := range strings.FieldsFunc(relPath, func(r rune) bool { return r == '/' }) {
			dir = path.Join(dir, name)
			dirs = append(dirs, dir)
		}
	}
	return dirs
}
