package config

import (
	"errors"
	"maps"
	"net/url"
	"slices"
	"strings"

	"holdfast/internal/configkey"
)

// resolveSentinelAddresses converts the addresses of the list listKey to host:port. A URL can also
// set the master's name, logins and TLS, so this runs before those are checked. It returns the key
// of the address that names a master, and that name.
func (ld *loader) resolveSentinelAddresses(listKey string, addresses []string) (masterKey, master string) {
	seen := make(map[endpoint]int)
	var barePorts []string // keys of addresses without a host
	var hasRemoteHost, afterOptions bool
	schemeKeys := make(map[bool]string) // by whether the scheme stands for TLS
	for i := range addresses {
		key := elementPath(listKey, i)
		a, e, err := sentinelForm.resolve(addresses[i])
		if afterOptions && a.scheme == "" { // may be the rest of a password
			err = errors.New("follows the options of a URL; list all hosts before the ?, and percent-encode commas, semicolons and spaces in a password")
		} else {
			afterOptions = strings.Contains(a.suffix, "?")
		}
		if err == nil && e.host == "" { // Go programs write :26379 for this machine
			a.hostPort, e.host = sentinelForm.host+a.hostPort[strings.LastIndexByte(a.hostPort, ':'):], sentinelForm.host
		}
		if err != nil {
			ld.errorf(key, "%v", err)
			continue
		}
		if addresses[i] = a.hostPort; strings.HasPrefix(a.hostPort, "-") {
			ld.warn(key, "begins with a dash, which is read as part of the host; in a YAML list, put a space after each dash")
		}
		if first, duplicate := seen[e]; duplicate {
			ld.errorf(key, "%q is a duplicate of %s; remove one", a.hostPort, elementPath(listKey, first))
		} else if ld.checkDialable(key, a.hostPort, e) {
			seen[e] = i
		}
		if hasRemoteHost = hasRemoteHost || !e.isLoopback(); !a.hasHost {
			barePorts = append(barePorts, key)
		}
		if a.scheme != "" {
			if other := schemeKeys[!a.usesTLS()]; other != "" {
				ld.errorf(key, "differs from %s in the use of TLS; use the same scheme for all Sentinels", other)
			}
			schemeKeys[a.usesTLS()] = key
		}
		switch name, err := ld.applySentinelURL(key, a); {
		case err != nil:
			ld.errorf(key, "%v", err)
		case name != "" && master != "" && name != master:
			ld.errorf(key, "names another master than %s; for several masters, set master on each listener", masterKey)
		case name != "":
			masterKey, master = key, name
		}
	}
	if hasRemoteHost && len(barePorts) > 0 {
		ld.errorf(barePorts[0], "is only a port, but other Sentinels are on other machines; write host:port")
	}
	return masterKey, master
}

// applySentinelURL sets the keys that the URL at key stands for, and returns the master that it
// names, if any. As in client libraries, the login in a redis+sentinel URL is that of the Redis
// nodes, and the login in a redis URL is that of the server at its address.
func (ld *loader) applySentinelURL(key string, a writtenAddress) (master string, err error) {
	u, err := url.Parse(a.suffix)
	if err != nil || u.Host != "" {
		return "", errors.New("has an invalid path; write redis+sentinel://host,host/master")
	}
	options, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		return "", errors.New("has invalid options after the ?; percent-encode special characters")
	}
	if strings.Contains(u.RawQuery, "+") { // common in passwords, but a query uses it for a space
		return "", errors.New("has a + after the ?, which is ambiguous; write %2B for a plus sign, or %20 for a space")
	}
	describesNodes := strings.HasSuffix(a.scheme, "sentinel")
	if describesNodes {
		ld.setLoginFromURL(key, "redis.", &ld.Redis.Login, a.login)
	} else {
		ld.setLoginFromURL(key, "sentinel.", &ld.Sentinel.Login, a.login)
	}
	if a.usesTLS() {
		setFromURL(ld, key, "sentinel.tls.enabled", &ld.Sentinel.TLS.Enabled, true)
		setFromURL(ld, key, "redis.tls.enabled", &ld.Redis.TLS.Enabled, describesNodes)
	}
	// The forms are /master/database and, in Lettuce, /database#master.
	master, database, _ := strings.Cut(strings.Trim(u.Path, "/"), "/")
	if database == "" && isDigits(master) {
		master, database = "", master
	}
	names := []string{master, u.Fragment}
	for _, option := range slices.Sorted(maps.Keys(options)) {
		switch value := options.Get(option); configkey.Fold(option) {
		case "master", "mastername", "service", "servicename", "sentinelservicename", "sentinelmasterid":
			names = append(names, value)
		case "sentinelusername":
			ld.setLoginFromURL(key, "sentinel.", &ld.Sentinel.Login, Login{Username: value})
		case "sentinelpassword":
			ld.setLoginFromURL(key, "sentinel.", &ld.Sentinel.Login, Login{Password: Secret(value)})
		default:
			return "", errors.New("has an unsupported option after the ?; valid options: master_name, sentinel_username, sentinel_password")
		}
	}
	switch names = slices.Compact(slices.DeleteFunc(names, func(name string) bool { return name == "" })); {
	case database != "" && database != "0":
		return "", errors.New("names a database, but each client selects its own; remove the number from the end of the path")
	case len(names) > 1:
		return "", errors.New("names several masters; write redis+sentinel://host,host/master")
	}
	return strings.Join(names, ""), nil
}

func (ld *loader) setLoginFromURL(urlKey, prefix string, field *Login, login Login) {
	setFromURL(ld, urlKey, prefix+"username", &field.Username, login.Username)
	setFromURL(ld, urlKey, prefix+"password", &field.Password, login.Password)
}

// setFromURL sets the field of key to value, unless that is zero. A different setting from elsewhere
// is an error.
func setFromURL[T comparable](ld *loader, urlKey, key string, field *T, value T) {
	var zero T
	switch {
	case value == zero || value == *field:
	case ld.origin[key] != "":
		ld.errorf(urlKey, "contradicts %s%s; remove one", key, ld.originSuffix(key))
	default:
		*field, ld.origin[key] = value, ld.originOf(urlKey)
	}
}

// applyURLMaster gives the master that the URL at urlKey names to the listeners that have none. If
// there is no listener, it adds the default one.
func (ld *loader) applyURLMaster(urlKey, master string) {
	if master == "" {
		return
	}
	if len(ld.Listeners) == 0 {
		ld.addDefaultListener(ld.originOf(urlKey))
	}
	for i := range ld.Listeners {
		if l := &ld.Listeners[i]; l.Master == "" {
			l.Master, ld.origin[listenerKey(i, "master")] = master, ld.originOf(urlKey)
		}
	}
	if !slices.ContainsFunc(ld.Listeners, func(l Listener) bool { return l.Master == master }) {
		key := listenerKey(0, "master")
		ld.errorf(urlKey, "names another master than %s%s; remove one", key, ld.originSuffix(key))
	}
}
