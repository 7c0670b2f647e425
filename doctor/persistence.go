package doctor

import "holdfast/sentinel"

// checkPersistence reports a promotable replica that keeps less on disk than its master. If both keep
// too little, checkRestart reports the master. n must be linked, because Redis does not write an
// append-only file during a full copy.
func (s Snapshot) checkPersistence(l *troubleList, m sentinel.MasterStats, n, master Node) {
	if n.Settings["appendonly"] != "no" {
		return
	}
	const format = "replica %s of %s %s, but the master %s, so after a failover to it, a restart would lose %s; Redis does not replicate settings, so %s"
	has, loss := "saves only snapshots", "all writes since the last snapshot"
	if n.Settings["save"] == "" {
		has, loss = "has no persistence", "all data"
	}
	switch {
	case master.Settings["appendonly"] == "yes":
		trouble := l.add("persistence-differs", n.Master, n.Address, format, n.Address, n.Master, has, "has appendonly", loss,
			"turn on appendonly while it runs, and save the setting once the file is written")
		s.suggestAppendOnly(trouble, m, n)
	case master.Settings["save"] != "" && n.Settings["save"] == "":
		trouble := l.add("persistence-differs", n.Master, n.Address, format, n.Address, n.Master, has, "saves snapshots", loss, "give it the master's save setting")
		s.suggestSetting(trouble, m, "save", master.Settings["save"], n.Address)
	}
}
