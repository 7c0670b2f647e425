package main

import (
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// noLimit: cgroup v1 reports a number near 2^63 if there is no limit.
const noLimit = 1 << 62

// cgroupMemory returns the lowest memory limit of this process' cgroup and its ancestors, in
// version 1 or 2. root is the root of the file system. See cgroups(7) and proc_pid_mountinfo(5).
func cgroupMemory(root fs.FS) (limit int64, ok bool) {
	read := func(name string) string {
		text, _ := fs.ReadFile(root, strings.TrimPrefix(name, "/")) // a missing file means no limit
		return string(text)
	}
	limit = noLimit
	lowerLimit := func(text string) {
		if n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64); err == nil && n > 0 { // or "max"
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
			// This one includes the ancestors that a container does not see.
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

// unescapeMountPath undoes the escapes of paths in mountinfo.
var unescapeMountPath = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace

// cgroupDirs returns the directories of a cgroup and of its ancestors, as far as they are mounted.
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
