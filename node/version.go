package node

import (
	"fmt"
	"strings"

	"holdfast/resp"
)

// Version is the product and release series of a server. It has no patch level, because patch
// releases change neither commands nor the RDB format. The zero value means unknown.
type Version struct {
	Valkey       bool
	Major, Minor int
}

// ParseVersion returns the version in the fields of INFO server. Valkey always reports
// redis_version 7.2.4, and its own version in another field.
func ParseVersion(info map[string]string) Version {
	if number := info["valkey_version"]; number != "" {
		return newVersion(true, number)
	}
	return newVersion(false, info["redis_version"])
}

// Version returns the version in a HELLO reply, which needs no ACL permission.
func (r Reply) Version() Version {
	name, server := "", ""
	for e := range resp.Elements(r) {
		text, _ := resp.String(e)
		switch name {
		case "server":
			server = string(text)
		case "version":
			return newVersion(strings.EqualFold(server, "valkey"), string(text))
		}
		name = string(text)
	}
	return Version{}
}

func newVersion(valkey bool, number string) Version {
	v := Version{Valkey: valkey}
	if _, err := fmt.Sscanf(number, "%d.%d", &v.Major, &v.Minor); err != nil {
		return Version{}
	}
	return v
}

// Known reports whether the server has told its version.
func (v Version) Known() bool { return v != Version{} }

// String returns the product and series: "Valkey 8.1".
func (v Version) String() string {
	switch {
	case !v.Known():
		return "an unknown version"
	case v.Valkey:
		return fmt.Sprintf("Valkey %d.%d", v.Major, v.Minor)
	}
	return fmt.Sprintf("Redis %d.%d", v.Major, v.Minor)
}

// lastCommonVersion is the series at which Valkey was forked from Redis.
var lastCommonVersion = Version{Major: 7, Minor: 2}

// Lacks reports whether a replica of version v may lack commands or the RDB format of its master.
// Such a replica skips the commands that it does not know, but counts them in its offset. Since
// the fork, each product has gained features that the other lacks. An unknown version lacks nothing
// and is lacked by none.
func (v Version) Lacks(master Version) bool {
	if !v.Known() || !master.Known() {
		return false
	}
	return v.before(master) || v.Valkey != master.Valkey && lastCommonVersion.before(master)
}

func (v Version) before(other Version) bool {
	return v.Major < other.Major || v.Major == other.Major && v.Minor < other.Minor
}
