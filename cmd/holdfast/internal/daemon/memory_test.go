package daemon

import (
	"testing"
	"testing/fstest"

	"holdfast/proxy"
)

const mib = 1 << 20

// fakeRoot builds a file system from alternating file names and contents.
func fakeRoot(pairs ...string) fstest.MapFS {
	files := fstest.MapFS{}
	for i := 0; i < len(pairs); i += 2 {
		files[pairs[i]] = &fstest.MapFile{Data: []byte(pairs[i+1] + "\n")}
	}
	return files
}

const (
	procCgroup    = "proc/self/cgroup"
	procMountinfo = "proc/self/mountinfo"
	mountV2       = "30 24 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate"
	mountV1       = "37 36 0:33 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n40 36 0:36 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n" +
		"46 36 0:42 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw"
	unlimitedV1 = "9223372036854771712"
)

func TestCgroupMemoryFindsLowestLimit(t *testing.T) {
	for name, tc := range map[string]struct {
		files fstest.MapFS
		want  int64 // 0 means no limit
	}{
		"no cgroups":   {fakeRoot(), 0},
		"v2 container": {fakeRoot(procCgroup, "0::/", procMountinfo, mountV2, "sys/fs/cgroup/memory.max", "1000"), 1000},
		"v2 unlimited": {fakeRoot(procCgroup, "0::/a", procMountinfo, mountV2, "sys/fs/cgroup/a/memory.max", "max"), 0},
		"v2 high":      {fakeRoot(procCgroup, "0::/a", procMountinfo, mountV2, "sys/fs/cgroup/a/memory.max", "1000", "sys/fs/cgroup/a/memory.high", "900"), 900},
		"v2 ancestor": {fakeRoot(procCgroup, "0::/a/b:c/d", procMountinfo, mountV2, "sys/fs/cgroup/a/b:c/d/memory.max", "2000", "sys/fs/cgroup/a/b:c/memory.max", "1000",
			"sys/fs/cgroup/a/memory.max", "max", "sys/fs/cgroup/a/other/memory.max", "1"), 1000},
		"v2 outside the namespace": {fakeRoot(procCgroup, "0::/../a", procMountinfo, mountV2, "sys/fs/cgroup/memory.max", "1000"), 0},
		"v1 ancestor": {fakeRoot(procCgroup, "4:memory:/a/b\n1:cpu:/c\n0::/", procMountinfo, mountV1, "sys/fs/cgroup/memory/a/b/memory.limit_in_bytes", unlimitedV1,
			"sys/fs/cgroup/memory/a/memory.limit_in_bytes", "1000", "sys/fs/cgroup/memory/c/memory.limit_in_bytes", "1"), 1000},
		"v1 unlimited": {fakeRoot(procCgroup, "4:memory:/", procMountinfo, mountV1, "sys/fs/cgroup/memory/memory.limit_in_bytes", unlimitedV1), 0},
		"v1 container with a hidden ancestor": {fakeRoot(procCgroup, "4:cpu,memory:/pod/a b", procMountinfo, `40 36 0:36 /pod/a\040b /cg ro - cgroup cgroup rw,cpu,memory`,
			"cg/memory.limit_in_bytes", unlimitedV1, "cg/memory.stat", "cache 1\nhierarchical_memory_limit 1000\nhierarchical_memsw_limit 2000"), 1000},
		"v1 mount of another cgroup": {fakeRoot(procCgroup, "4:memory:/ab", procMountinfo, "40 36 0:36 /a /cg ro - cgroup cgroup rw,memory", "cg/memory.limit_in_bytes", "1000"), 0},
	} {
		if got, ok := cgroupMemory(tc.files); ok != (tc.want > 0) || ok && got != tc.want {
			t.Errorf("%s: %d, %v; want %d", name, got, ok, tc.want)
		}
	}
}

func TestMemoryLimitFollowsBoundsAndCgroup(t *testing.T) {
	bounds := func(clients, bytes int64) []proxy.Bound {
		return []proxy.Bound{{Name: "clients", Limit: clients}, {Name: "files", Limit: 1 << 30},
			{Name: "waiting_bytes", Limit: bytes}, {Name: "unread_bytes", Limit: bytes}, {Name: "session_bytes", Limit: bytes}}
	}
	container := fakeRoot(procCgroup, "0::/", procMountinfo, mountV2, "sys/fs/cgroup/memory.max", "524288000")
	for name, tc := range map[string]struct {
		limit                  memoryLimit
		live, wantMin, wantMax int64 // in MiB
	}{
		"defaults":                   {newMemoryLimit(bounds(10000, 256*mib), fakeRoot(), ""), 800, 850, 900},
		"larger bounds":              {newMemoryLimit(bounds(10000, 1024*mib), fakeRoot(), ""), 0, 3300, 3500},
		"more clients":               {newMemoryLimit(bounds(500000, 256*mib), fakeRoot(), ""), 0, 2500, 3000},
		"small bounds":               {newMemoryLimit(bounds(10, mib), fakeRoot(), ""), 0, 256, 256},
		"live data above the bounds": {newMemoryLimit(bounds(10, mib), fakeRoot(), ""), 2000, 2400, 2500},
		"a small cgroup":             {newMemoryLimit(bounds(10000, 256*mib), container, ""), 2000, 450, 450},
		"a large cgroup":             {newMemoryLimit(bounds(10, mib), container, ""), 0, 256, 256},
	} {
		if got := tc.limit.limitFor(tc.live*mib) / mib; got < tc.wantMin || got > tc.wantMax {
			t.Errorf("%s: %d MiB, want %d to %d", name, got, tc.wantMin, tc.wantMax)
		}
	}
}
