package vip

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// capabilityHint explains how to grant the capabilities to a process that does not run as root.
const capabilityHint = "grant both CAP_NET_ADMIN and CAP_NET_RAW: with systemd, install holdfast.service.d/vip.conf, which sets AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW; " +
	"with Docker, use docker run --user 0 --cap-add NET_ADMIN --cap-add NET_RAW; or run setcap cap_net_admin,cap_net_raw+ep %s (run chmod 0750 on it first, or any local user can take addresses)"

// capabilityError turns the errors of probeNetRaw and probeNetAdmin into a message for operators.
// Probing is the only reliable check: a process in a container may have a capability that does not
// apply to its network namespace.
func capabilityError(rawErr, adminErr error) error {
	var missing []error
	if errors.Is(rawErr, unix.EPERM) {
		missing = append(missing, fmt.Errorf("CAP_NET_RAW is missing, so VRRP adverts cannot be sent: %w", rawErr))
		rawErr = nil
	}
	if errors.Is(adminErr, unix.EPERM) {
		missing = append(missing, fmt.Errorf("CAP_NET_ADMIN is missing, so virtual addresses cannot be added: %w", adminErr))
		adminErr = nil
	}
	if len(missing) > 0 {
		binary, err := os.Executable()
		if err != nil {
			binary = os.Args[0]
		}
		missing = append(missing, fmt.Errorf(capabilityHint, binary))
	}
	return errors.Join(append(missing, rawErr, adminErr)...)
}

// probeNetRaw opens the kinds of sockets that need CAP_NET_RAW.
func probeNetRaw() error {
	for family, p := range map[int]int{unix.AF_INET: ipProtoVRRP, unix.AF_PACKET: 0} {
		fd, err := unix.Socket(family, unix.SOCK_RAW|unix.SOCK_CLOEXEC, p)
		if err != nil {
			return fmt.Errorf("open raw socket: %w", err)
		}
		unix.Close(fd)
	}
	return nil
}
