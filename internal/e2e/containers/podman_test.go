//go:build containers && linux

package containers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"holdfast/internal/testkit/rig"
)

// podmanDirEnv is the directory for podman's state. It is set once the tests run in their namespaces.
const podmanDirEnv = "HOLDFAST_TEST_PODMAN_DIR"

// machineNetwork is the network namespace in which the tests were started, for downloads. It is nil
// with Docker.
var machineNetwork *os.File

// runInNamespaces runs this program again in new network, mount and PID namespaces, so that podman's
// bridges, firewall rules, mounts and containers end with it.
func runInNamespaces() (code int, err error) {
	if os.Geteuid() != 0 {
		return 0, errors.New("the container tests need Docker, or root to run podman in its own namespaces")
	}
	dir, err := os.MkdirTemp("", "podman")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	network, err := os.Open("/proc/self/ns/net")
	if err != nil {
		return 0, err
	}
	defer network.Close()
	// catatonit is process 1, because podman leaves its container monitors for init to reap.
	cmd := exec.Command("unshare", slices.Concat([]string{"--net", "--mount-proc", "--pid", "--kill-child", "catatonit", "--"}, os.Args)...)
	cmd.Env = append(os.Environ(), podmanDirEnv+"="+dir)
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = os.Stdout, os.Stderr, []*os.File{network}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Run(); cmd.ProcessState == nil {
		return 0, err
	}
	return cmd.ProcessState.ExitCode(), nil
}

const containersConf = `[containers]
log_driver = "k8s-file"
default_ulimits = ["nofile=%[2]d:%[2]d", "nproc=%[3]d:%[3]d"]
[engine]
runtime = "crun"
cgroup_manager = "cgroupfs"
events_logger = "file"
pull_policy = "never"
tmp_dir = "%[1]s/libpod"
[engine.runtimes]
crun = ["%[1]s/crun"]
[network]
network_backend = "netavark"
network_config_dir = "%[1]s/networks"
`

// Containers stay in the test's own cgroup. podman's setting cgroups = "disabled" breaks pods.
const runtimeScript = `#!/bin/sh
PATH=/usr/local/bin:/usr/bin exec crun --cgroup-manager=disabled "$@"
`

const storageConf = `[storage]
driver = "overlay"
graphroot = "%[1]s/storage"
runroot = "%[1]s/run"
`

// setUpPodman configures a podman that keeps all its state in dir, and starts its Docker API for
// Compose. It must run in the namespaces of runInNamespaces.
func setUpPodman(dir string) error {
	unix.CloseOnExec(3)
	machineNetwork = os.NewFile(3, "network namespace")
	if _, err := output(exec.Command("ip", "link", "set", "lo", "up")); err != nil {
		return err
	}
	// Hide the machine's cgroups, and the fixed places where podman keeps locks, caches and mounts.
	for _, shared := range []string{"/sys/fs/cgroup", "/dev/shm", "/var/lib/containers", "/run/netns", "/run/crun"} {
		if err := errors.Join(os.MkdirAll(shared, 0o755), unix.Mount("tmpfs", shared, "tmpfs", 0, "")); err != nil {
			return fmt.Errorf("cannot mount a private %s: %w", shared, err)
		}
	}

	// podman's default limits are above the hard limits of some machines.
	var files, processes unix.Rlimit
	if err := errors.Join(unix.Getrlimit(unix.RLIMIT_NOFILE, &files), unix.Getrlimit(unix.RLIMIT_NPROC, &processes)); err != nil {
		return err
	}
	containers, storage, socket := filepath.Join(dir, "containers.conf"), filepath.Join(dir, "storage.conf"), filepath.Join(dir, "api.sock")
	err := errors.Join(
		os.WriteFile(containers, fmt.Appendf(nil, containersConf, dir, min(files.Max, 1<<20), min(processes.Max, 1<<20)), 0o644),
		os.WriteFile(storage, fmt.Appendf(nil, storageConf, dir), 0o644),
		os.WriteFile(filepath.Join(dir, "crun"), []byte(runtimeScript), 0o755),
		os.Setenv("CONTAINERS_CONF", containers),
		os.Setenv("CONTAINERS_STORAGE_CONF", storage),
		os.Setenv("DISABLE_HC_SYSTEMD", "true"),
		os.Setenv("DOCKER_HOST", "unix://"+socket),
	)
	if err != nil {
		return err
	}

	service := exec.Command("podman", "--log-level=error", "system", "service", "--time=0", "unix://"+socket)
	service.Stderr = os.Stderr
	if err := service.Start(); err != nil {
		return err
	}
	return rig.Poll(context.Background(), 50*time.Millisecond, func() error {
		conn, err := net.Dial("unix", socket)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// onMachineNetwork returns a command that can download.
func onMachineNetwork(ctx context.Context, args ...string) *exec.Cmd {
	if machineNetwork == nil {
		return exec.CommandContext(ctx, args[0], args[1:]...)
	}
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{"--net=/proc/self/fd/3"}, args...)...)
	cmd.ExtraFiles = []*os.File{machineNetwork}
	return cmd
}
