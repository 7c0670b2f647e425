package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"text/template"

	"github.com/hashicorp/go-sockaddr"
	"github.com/vishvananda/netlink"
)

// routeFuncs returns replacements for the template functions that depend on the default route, if
// they are needed. go-sockaddr runs ip(8) to find that route, and the container image has no such
// program. GetDefaultInterfaces then fails, and the others silently prefer another interface.
func routeFuncs() template.FuncMap {
	_, err := sockaddr.GetDefaultInterfaces()
	_, notStarted := errors.AsType[*fs.PathError](err)
	_, failed := errors.AsType[*exec.ExitError](err)
	if runtime.GOOS != "linux" || !notStarted && !failed {
		return nil
	}
	return template.FuncMap{
		"GetDefaultInterfaces": defaultInterfaces,
		"GetPrivateInterfaces": func() (sockaddr.IfAddrs, error) { return forwardable(sockaddr.IncludeIfs) },
		"GetPublicInterfaces":  func() (sockaddr.IfAddrs, error) { return forwardable(sockaddr.ExcludeIfs) },
		"GetPrivateIP":         func() (string, error) { return firstAddress(forwardable(sockaddr.IncludeIfs)) },
		"GetPublicIP":          func() (string, error) { return firstAddress(forwardable(sockaddr.ExcludeIfs)) },
		"sort":                 sortInterfaces,
	}
}

// defaultInterfaceIndex returns the interface of the first IPv4 default route with one gateway,
// which is the route that go-sockaddr picks. It returns 0 if there is none.
func defaultInterfaceIndex() (int, error) {
	routes, err := netlink.RouteList(nil, syscall.AF_INET)
	if err != nil {
		return 0, fmt.Errorf(`cannot read the routing table (%w); name the interface, as in GetInterfaceIP "eth0"`, err)
	}
	for _, r := range routes {
		if r.Gw != nil && (r.Dst == nil || r.Dst.String() == "0.0.0.0/0") {
			return r.LinkIndex, nil
		}
	}
	return 0, nil
}

func defaultInterfaces() (sockaddr.IfAddrs, error) {
	index, err := defaultInterfaceIndex()
	if err != nil {
		return nil, err
	}
	if index == 0 {
		return nil, errors.New(`there is no IPv4 default route with one gateway; name the interface, as in GetInterfaceIP "eth0"`)
	}
	all, err := sockaddr.GetAllInterfaces()
	return slices.DeleteFunc(all, func(a sockaddr.IfAddr) bool { return a.Index != index }), err
}

// forwardable returns the usable addresses in order of preference. filter includes or excludes the
// private ones.
func forwardable(filter func(selector, value string, from sockaddr.IfAddrs) (sockaddr.IfAddrs, error)) (sockaddr.IfAddrs, error) {
	list, err := sockaddr.GetAllInterfaces()
	if err != nil {
		return nil, err
	}
	for _, flag := range []string{"forwardable", "up"} {
		if list, err = sockaddr.IncludeIfs("flags", flag, list); err != nil {
			return nil, err
		}
	}
	if list, err = sortInterfaces("default,type,size", list); err != nil {
		return nil, err
	}
	return filter("rfc", "6890", list)
}

func firstAddress(list sockaddr.IfAddrs, err error) (string, error) {
	if err != nil {
		return "", err
	}
	return sockaddr.IfAttrs("address", list)
}

// sortInterfaces is sockaddr.SortIfBy with the default route taken from the kernel.
func sortInterfaces(keys string, list sockaddr.IfAddrs) (sockaddr.IfAddrs, error) {
	if sorted, err := sockaddr.SortIfBy(keys, list); err != nil || !strings.Contains(strings.ToLower(keys), "default") {
		return sorted, err
	}
	index, err := defaultInterfaceIndex()
	if err != nil {
		return nil, err
	}
	rank := func(a *sockaddr.IfAddr) int {
		if a.Index == index {
			return 0
		}
		return 1
	}
	ascending := map[string]sockaddr.CmpIfAddrFunc{
		"address": sockaddr.AscIfAddress,
		"default": func(a, b *sockaddr.IfAddr) int { return rank(a) - rank(b) },
		"name":    sockaddr.AscIfName,
		"port":    sockaddr.AscIfPort,
		"private": sockaddr.AscIfPrivate,
		"size":    sockaddr.AscIfNetworkSize,
		"type":    sockaddr.AscIfType,
	}
	var order []sockaddr.CmpIfAddrFunc
	for key := range strings.SplitSeq(strings.ToLower(keys), ",") {
		key = strings.TrimSpace(key)
		compare, sign := ascending[strings.TrimLeft(key, "+-")], 1
		if compare == nil {
			return nil, fmt.Errorf("cannot sort by %q without the program ip", key)
		}
		if key[0] == '-' {
			sign = -1
		}
		order = append(order, func(a, b *sockaddr.IfAddr) int { return sign * compare(a, b) })
	}
	list = slices.Clone(list)
	sockaddr.OrderedIfAddrBy(order...).Sort(list)
	return list, nil
}
