package config

// Flags are the settings that can be given on the command line. They override the file and the
// environment. An empty field is unset.
type Flags struct {
	Sentinels      string // sentinel.addresses
	Master         string // the master of the only listener
	Listen         string // the address of the only listener
	Health         string // health.address
	SentinelListen string // address of an additional listener with role: sentinel
}

// applyFlags applies all flags except SentinelListen, which needs the master's name first.
func (ld *loader) applyFlags(flags Flags) {
	set := func(flag, value, key string, field any) {
		if value != "" {
			ld.setFromText(key, flag, value, field)
		}
	}
	set("--sentinel", flags.Sentinels, "sentinel.addresses", &ld.Sentinel.Addresses)
	set("--health", flags.Health, "health.address", &ld.Health.Address)
	if flags.Master == "" && flags.Listen == "" {
		return
	}
	flag := "--listen"
	if flags.Listen == "" {
		flag = "--master"
	}
	switch len(ld.Listeners) {
	case 0:
		ld.addDefaultListener(flag)
	case 1:
	default:
		ld.errorf(flag, "does not say which of the file's %d listeners to change; edit the file instead", len(ld.Listeners))
		return
	}
	set("--master", flags.Master, "listeners[0].master", &ld.Listeners[0].Master)
	set("--listen", flags.Listen, "listeners[0].address", &ld.Listeners[0].Address)
}
