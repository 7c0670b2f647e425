package command

import "strings"

// statelessCommands lists the commands of Redis 6.2 to 8.8 and Valkey 8 to 9.1 that have neither a
// read nor a write flag and do not change their connection. Any other command without these flags
// might change its connection, as HIMPORT PREPARE does. See also builtinRoutes.
var statelessCommands = setOf(`
	bgrewriteaof bgsave command echo eval evalsha failover fcall info lastsave pfselftest ping publish
	replicaof role save shutdown slaveof spublish time
	acl acl|cat acl|deluser acl|dryrun acl|genpass acl|getuser acl|list acl|load acl|log acl|save
	acl|setuser acl|users acl|whoami
	command|count command|docs command|getkeys command|getkeysandflags command|info command|list
	commandlog|get commandlog|len commandlog|reset
	config config|get config|resetstat config|rewrite config|set
	function|dump function|kill function|list function|stats
	hotkeys|get hotkeys|reset hotkeys|start hotkeys|stop
	latency latency|doctor latency|graph latency|histogram latency|history latency|latest latency|reset
	memory|doctor memory|malloc-stats memory|purge memory|stats
	module module|list module|load module|loadex module|unload
	pubsub pubsub|channels pubsub|numpat pubsub|numsub pubsub|shardchannels pubsub|shardnumsub
	script|exists script|flush script|kill script|load script|show
	slowlog slowlog|get slowlog|len slowlog|reset`)

// isStateless reports whether a command without read or write flags is known to leave its
// connection unchanged. CLUSTER only returns errors on servers that Sentinel manages.
func isStateless(name string) bool {
	container, sub, _ := strings.Cut(name, "|")
	return statelessCommands[name] || sub == "help" || container == "cluster"
}

func setOf(names string) map[string]bool {
	set := map[string]bool{}
	for name := range strings.FieldsSeq(names) {
		set[name] = true
	}
	return set
}
