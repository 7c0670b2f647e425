package config_test

import (
	"fmt"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// The container image has no ip(8). Templates give the same results there as on a machine with it.
func TestTemplatesWorkWithoutIPProgram(t *testing.T) {
	redistest.RequireRoot(t)
	redistest.RequirePrograms(t, "ip")
	// Without regard to the default route, interface eth0 comes first, because its networks are larger.
	const interfaces = `link add eth0 type veth peer name eth1
link set eth0 addrgenmode none
link set eth1 addrgenmode none
link set eth0 up
link set eth1 up
address add 10.1.0.1/16 dev eth0
address add 11.1.0.1/16 dev eth0
address add 10.2.0.1/24 dev eth1
address add 11.2.0.1/24 dev eth1
address add fd00::1/64 dev eth0 nodad
`
	templates := []string{
		`{{ GetPrivateIP }}`,
		`{{ GetPublicIP }}`,
		`{{ GetDefaultInterfaces | join "address" " " }}`,
		`{{ GetPrivateInterfaces | join "address" " " }}`,
		`{{ GetPublicInterfaces | join "address" " " }}`,
		`{{ GetPrivateIPs }} {{ GetPublicIPs }} {{ GetInterfaceIP "eth1" }} {{ GetInterfaceIPs "eth0" }}`,
		`{{ GetAllInterfaces | sort "default" | join "address" " " }}`,
		`{{ GetAllInterfaces | sort "-default,-address" | join "address" " " }}`,
		`{{ GetAllInterfaces | sort "-type, +Default,private,size,port,name" | join "address" " " }}`,
		`{{ GetAllInterfaces | sort "default,colour" }}`,
	}
	for name, c := range map[string]struct{ routes, privateIP string }{
		"default route":    {"route add default via 10.2.0.9", "10.2.0.1"},
		"lowest metric":    {"route add default via 10.1.0.9 metric 20\nroute add default via 10.2.0.9 metric 10", "10.2.0.1"},
		"other routes":     {"route add 0.0.0.0/1 via 10.1.0.9\nroute add default via 10.1.0.9 table 7\nroute add default via fd00::9\nroute add default via 10.2.0.9", "10.2.0.1"},
		"no gateway":       {"route add default dev eth1", "10.1.0.1"},
		"several gateways": {"route add default nexthop via 10.2.0.9 nexthop via 10.1.0.9", "10.1.0.1"},
		"no route":         {"", "10.1.0.1"},
	} {
		t.Run(name, func(t *testing.T) {
			expandAll := func() (results []string) {
				for _, text := range templates {
					result, err := config.ExpandTemplate(text)
					if err != nil {
						result = "error"
					}
					results = append(results, result)
				}
				return results
			}
			var with, without []string
			emptyRoot, done := t.TempDir(), make(chan error)
			go func() {
				done <- func() error {
					runtime.LockOSThread() // never unlocked, so the namespace and the root end with the thread
					if err := syscall.Unshare(syscall.CLONE_NEWNET | syscall.CLONE_FS); err != nil {
						return err
					}
					ip := exec.Command("ip", "-batch", "-")
					ip.Stdin = strings.NewReader(interfaces + c.routes + "\n")
					if out, err := ip.CombinedOutput(); err != nil {
						return fmt.Errorf("%w: %s", err, out)
					}
					with = expandAll()
					if err := syscall.Chroot(emptyRoot); err != nil {
						return err
					}
					without = expandAll()
					return nil
				}()
			}()
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			if with[0] != c.privateIP {
				t.Errorf("%s = %q with ip, want %s", templates[0], with[0], c.privateIP)
			}
			for i, text := range templates {
				if with[i] != without[i] {
					t.Errorf("%s = %q without ip, want %q", text, without[i], with[i])
				}
			}
		})
	}
}
