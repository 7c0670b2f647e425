package compare

import "strings"

// placeholders lists the possible values of each placeholder in a template.
var placeholders = map[string][]string{
	"$str":     {"s1", "s2", "s3"},
	"$list":    {"l1", "l2"},
	"$hash":    {"h1", "h2"},
	"$set":     {"set1", "set2"},
	"$zset":    {"z1", "z2"},
	"$stream":  {"st1", "st2"},
	"$key":     {"$str", "$list", "$hash", "$set", "$zset", "$stream", "nothing"},
	"$value":   {"v", "''", "12", "-1", "a~longer~value", `\r\n$-1\r\n`, `\0\xff`, "$int", "$long"},
	"$int":     {"0", "1", "2", "-1", "10", "3.5", "x", "9223372036854775807"},
	"$field":   {"f1", "f2", "f3"},
	"$channel": {"ch1", "ch2"},
	"$db":      {"0", "0", "1", "9", "15", "16", "-1", "x"},
	"$user":    {"default", "all", "some", "reader", "gone", "nobody", "sel"},
	"$client":  {"#a", "#b", "#c"},
	"$name":    {"me", "you", "''", "not~allowed", `\n`},
	"$short":   {"0.001", "0.01"},
}

// templateGroup is a group of related command templates, with its relative frequency.
type templateGroup struct {
	weight    int
	templates []string
}

// templateGroups lists the commands that clients send; see expandCommand for the syntax. " ; "
// separates the commands of one template. They are sent in the same step, though not necessarily in
// one write.
var templateGroups = []templateGroup{
	{30, []string{ // reads and writes of all types
		"SET $str $value", "SET $str $value EX 100", "SET $str $value NX|XX GET", "GET $str", "GET $key", "GETDEL $str", "APPEND $str $value", "STRLEN $key",
		"INCR $str", "INCRBY $str $int", "INCRBYFLOAT $str $int", "DECR s9", "GETRANGE $str 0 2", "SETRANGE $str 3 $value", "MGET $str $key", "MSET s1 $value s2 $value",
		"SETBIT $str 7 0|1|2", "BITCOUNT $str", "BITFIELD $str INCRBY u8 0 200", "LCS s1 s2", "PFADD hll $value", "PFCOUNT hll", "SETEX $str 100 $value", "GETEX $str PERSIST",
		"RPUSH|LPUSH $list $value $value", "LPOP|RPOP $list", "LPOP $list 2", "LRANGE $list 0 -1", "LLEN $list", "LINDEX $list $int", "LSET $list 0 $value", "LREM $list 0 v", "LMOVE l1 l2 LEFT RIGHT",
		"LINSERT $list BEFORE v w", "LPOS $list v", "LMPOP 2 l1 l2 LEFT COUNT 2", "LTRIM $list 0 3", "RPOPLPUSH l1 l2",
		"HSET $hash $field $value", "HSET $hash f1 1 f2 2", "HGET $hash $field", "HGETALL $hash", "HDEL $hash $field", "HINCRBY $hash $field $int", "HMGET $hash f1 f2", "HKEYS|HVALS|HLEN $hash", "HEXISTS $hash $field",
		"SADD $set 1 2 3", "SREM $set 1", "SMEMBERS $set", "SCARD $set", "SISMEMBER $set 2", "SINTER set1 set2", "SINTERCARD 2 set1 set2", "SMISMEMBER $set 1 7", "SMOVE set1 set2 1", "SUNIONSTORE set2 set1",
		"ZADD $zset 1.5 $field", "ZADD $zset INCR $int $field", "ZRANGE $zset 0 -1 WITHSCORES", "ZSCORE $zset $field", "ZINCRBY $zset 0.1 $field", "ZRANK $zset $field", "ZPOPMIN $zset", "ZCOUNT $zset -inf +inf",
		"ZRANGEBYSCORE $zset -inf (2", "ZREM $zset $field", "ZMSCORE $zset f1 f2", "ZUNION 2 z1 z2 WITHSCORES", "ZRANGESTORE z2 z1 0 -1", "GEOADD geo 13.36 38.11 p", "GEOPOS geo p q", "GEODIST geo p q",
		"XADD $stream 0-* f $value", "XADD $stream 5-1 f v", "XRANGE $stream - +", "XLEN $stream", "XGROUP CREATE $stream g 0 MKSTREAM", "XREADGROUP GROUP g c COUNT 1 STREAMS $stream >", "XACK $stream g 0-1",
		"XREAD COUNT 2 STREAMS $stream 0", "XDEL $stream 0-1", "XTRIM $stream MAXLEN 2", "XINFO STREAM nothing",
		"DEL $key", "UNLINK $key $key", "EXISTS $key $key", "TYPE $key", "EXPIRE $key 100", "EXPIRE $key x", "PERSIST $key", "TTL nothing", "RENAME $str $str", "COPY $str $str", "DBSIZE", "TOUCH $key", "OBJECT ENCODING $key",
		"SORT $list ALPHA", "SORT_RO $list", "MOVE $key 1", "SWAPDB 0 1", "FLUSHDB", "DUMP nothing", "SCAN 0 COUNT 1000 MATCH nope", "RANDOMKEY nothing",
	}},
	{3, []string{ // invalid commands
		"NOSUCHCOMMAND x y", "nonsense", "$value", "GET", "SET s1 v NONSENSE", "CLIENT NOSUCHSUB", "CLIENT", "EXEC with arguments", "LPUSH h1 x", "OBJECT NOSUCH x", "XGROUP NOSUCH a b", "CONFIG", "FUNCTION NOSUCH", "NOSUCH $long",
	}},
	{12, []string{ // transactions
		"MULTI", "MULTI", "EXEC", "EXEC", "DISCARD", "WATCH $key $key", "UNWATCH",
		"MULTI ; SET $str $value ; GET $str ; EXEC", "MULTI ; INCR s1 ; LPUSH s1 x ; EXEC", "MULTI ; NOSUCH ; SET s1 v ; EXEC", "MULTI ; SELECT $db ; SET s1 v ; EXEC ; GET s1",
		"WATCH s1 ; SET s1 v ; MULTI ; GET s1 ; EXEC", "WATCH s1 ; MULTI ; GET s1 ; EXEC", "MULTI ; MULTI ; EXEC", "MULTI ; WATCH s1 ; EXEC", "MULTI ; EXEC", "MULTI ; BLPOP nothing 0 ; EXEC",
		"WATCH s1 ; SELECT 1 ; MULTI ; GET s1 ; EXEC", "WATCH s1 ; RESET ; SET s1 x ; MULTI ; PING ; EXEC", "WATCH nothing ; SET nothing x EX 1 ; MULTI ; PING ; EXEC ; DEL nothing", "MULTI ; UNWATCH ; DISCARD ; PING", "MULTI ; RESET ; GET s1", "MULTI ; QUIT",
		"MULTI ; CLIENT SETNAME $name ; CLIENT GETNAME ; EXEC", "MULTI ; SUBSCRIBE $channel ; PING ; EXEC", "MULTI ; AUTH all pw ; ACL WHOAMI ; EXEC", "MULTI ; HELLO 2|3 ; CLIENT TRACKING on ; GET s1 ; EXEC", "MULTI ; EVAL return~1 0 ; SCRIPT FLUSH ; EXEC", "MULTI ; WAIT 0 0 ; EXEC",
	}},
	{5, []string{"SELECT $db", "SELECT $db ; GET s1", "SELECT 0"}},
	{7, []string{ // authentication and protocol version
		"AUTH pw", "AUTH $user pw", "AUTH all pw", "AUTH some pw|other", "AUTH $user wrong", "ACL WHOAMI", "AUTH",
		"HELLO", "HELLO 2|3", "HELLO 2|3", "HELLO $int", "HELLO 3 AUTH $user pw", "HELLO 2|3 AUTH all pw SETNAME $name", "HELLO 3 SETNAME $name", "HELLO 3 AUTH $user wrong SETNAME x", "HELLO 3 NONSENSE", "RESET",
		"HELLO 03", "HELLO +3", "HELLO 3~", "HELLO 4", "HELLO 3 SETNAME", "HELLO 3 AUTH all", "HELLO 3 SETNAME me SETNAME you", "HELLO 2|3 SETNAME $name AUTH all pw", "HELLO 2|3 AUTH all pw AUTH reader pw", "HELLO 3 auth all pw setname me extra", "AUTH all pw more", "AUTH ''", "AUTH '' ''",
		"AUTH reader pw ; SET s1 v ; GET s1 ; SELECT 1 ; GET s1", "AUTH some pw ; SELECT 1 ; GET s1 ; CLIENT SETNAME me", "RESET ; RESET ; PING",
	}},
	{8, []string{ // subscriptions
		"SUBSCRIBE $channel", "SUBSCRIBE ch1 ch2", "PSUBSCRIBE ch*", "PSUBSCRIBE __key*", "SSUBSCRIBE shard", "UNSUBSCRIBE", "UNSUBSCRIBE $channel", "PUNSUBSCRIBE", "SUNSUBSCRIBE", "SUBSCRIBE", "PUBLISH $channel $value", "PUBLISH $channel hello",
		"SPUBLISH shard $value", "PUBSUB NUMSUB ch1 ch2", "PUBSUB NUMPAT", "SUBSCRIBE $channel ; PING ; GET s1 ; UNSUBSCRIBE", "PING", "PING $value",
		"SUBSCRIBE ch1 ch1 ch2", "SUBSCRIBE ''", "PSUBSCRIBE a* ch* a*", "SSUBSCRIBE shard other", "SUNSUBSCRIBE shard nothing", "PUNSUBSCRIBE ch* nothing", "UNSUBSCRIBE nothing nothing", "PUBSUB CHANNELS ch1", "PUBSUB SHARDNUMSUB shard", "PUBSUB NOSUCH", "SUBSCRIBE ch1 ; RESET ; GET s1", "SUBSCRIBE ch1 ; QUIT",
		"SUBSCRIBE ch1 ; PSUBSCRIBE ch* ; PUBLISH ch1 x ; UNSUBSCRIBE ; PUNSUBSCRIBE ; GET s1", "SUBSCRIBE ch1 ; MULTI ; EXEC", "SUBSCRIBE ch1 ; HELLO 3 ; GET s1", "SUBSCRIBE ch1 ; AUTH all pw", "SSUBSCRIBE shard ; SUNSUBSCRIBE ; GET s1",
	}},
	{10, []string{ // connection state
		"CLIENT SETNAME $name", "CLIENT GETNAME", "CLIENT SETINFO lib-name|lib-ver|nonsense $name", "CLIENT NO-EVICT on|off|maybe", "CLIENT NO-TOUCH on|off|maybe",
		"CLIENT TRACKING on|off", "CLIENT TRACKING on OPTIN|OPTOUT|NOLOOP|BCAST", "CLIENT TRACKING on BCAST PREFIX s", "CLIENT TRACKING on BCAST PREFIX l PREFIX h", "CLIENT CACHING yes|no|maybe", "CLIENT CACHING yes|no ; GET $str",
		"CLIENT TRACKINGINFO", "CLIENT GETREDIR", "CLIENT REPLY ON|OFF|SKIP|nonsense", "CLIENT REPLY SKIP ; SET s1 v", "CLIENT REPLY OFF ; SET s1 v ; CLIENT REPLY ON", "READONLY", "READWRITE", "ASKING", "ECHO $value", "COMMAND INFO get nothing",
		"COMMAND COUNT", "LOLWUT VERSION nonsense", "CLIENT KILL ID 0", "CLIENT UNBLOCK 0", "CLIENT NOSUCH x",
		"CLIENT REPLY SKIP ; SELECT 1 ; GET s1", "CLIENT REPLY OFF ; SELECT 1 ; CLIENT REPLY ON ; GET s1", "CLIENT REPLY SKIP ; CLIENT REPLY SKIP ; PING ; PING", "CLIENT REPLY OFF ; HELLO 2|3 ; CLIENT REPLY ON ; PING", "CLIENT REPLY OFF ; RESET ; PING", "CLIENT REPLY SKIP ; RESET ; PING",
		"CLIENT REPLY SKIP ; SUBSCRIBE ch1 ; PING", "CLIENT REPLY OFF ; SUBSCRIBE ch1 ; PUBLISH ch1 x ; CLIENT REPLY ON", "CLIENT REPLY SKIP ; AUTH all pw|wrong ; ACL WHOAMI", "CLIENT REPLY SKIP ; CLIENT SETNAME me ; CLIENT GETNAME", "CLIENT REPLY SKIP ; GET ; PING", "CLIENT REPLY SKIP ; UNSUBSCRIBE ; PING",
		"CLIENT REPLY SKIP ; NOSUCH ; PING", "CLIENT REPLY ON more ; PING", "CLIENT REPLY", "CLIENT TRACKING on ; CLIENT TRACKING off", "CLIENT TRACKING on OPTIN ; CLIENT TRACKING on OPTOUT", "CLIENT TRACKING on BCAST ; CLIENT TRACKING on", "CLIENT TRACKING on PREFIX s", "CLIENT TRACKING on BCAST PREFIX s PREFIX s1",
		"CLIENT TRACKING on BCAST OPTIN", "CLIENT TRACKING on OPTIN ; CLIENT CACHING yes ; MULTI ; GET s1 ; EXEC", "CLIENT TRACKING on NOLOOP ; GET s1 ; SET s1 x", "CLIENT TRACKING maybe", "CLIENT KILL TYPE nosuch", "CLIENT KILL USER nobody", "CLIENT KILL 1.2.3.4:5", "CLIENT KILL", "CLIENT KILL ID x", "CLIENT LIST TYPE nosuch", "CLIENT LIST ID",
		"CLIENT PAUSE x", "CLIENT PAUSE 1 MAYBE", "CLIENT HELP extra", "CLIENT CAPA", "CLIENT CAPA redirect", "CLIENT IMPORT-SOURCE on",
	}},
	{3, []string{ // commands that take a client ID
		"CLIENT UNBLOCK $client", "CLIENT UNBLOCK $client ERROR|TIMEOUT|NONSENSE", "CLIENT KILL ID $client", "CLIENT TRACKING on REDIRECT $client", "CLIENT TRACKING on REDIRECT $client BCAST", "CLIENT KILL ID $client SKIPME yes|no", "CLIENT ID",
		"CLIENT KILL SKIPME yes|no ID $client", "CLIENT KILL ID $client ID $client", "CLIENT KILL ID $client $client", "CLIENT KILL ID $client TYPE normal|pubsub", "CLIENT KILL USER default|all ID $client SKIPME no",
		"CLIENT PAUSE 5 ALL|WRITE", "CLIENT UNPAUSE",
	}},
	{6, []string{ // scripts
		"EVAL return~1 0", "EVAL return~{1,{2,'x'},false} 0", "EVAL return~redis.error_reply('MINE~own') 0", "EVAL return~redis.call('GET',KEYS[1]) 1 $key", "EVAL return~redis.call('SET',KEYS[1],ARGV[1]) 1 $str $value", "EVAL nonsense 0", "EVAL return~1 x",
		"EVAL redis.setresp(3);return~{double=1.5} 0", "EVAL redis.setresp(3);return~true 0", "EVAL return~{} 0", "EVAL_RO return~redis.call('SET','s1','v') 0", "EVAL return~redis.call('NOSUCH') 0",
		"EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0", "EVALSHA 0000000000000000000000000000000000000000 0", "SCRIPT LOAD return~1", "SCRIPT EXISTS e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "SCRIPT FLUSH", "SCRIPT NOSUCH", "SCRIPT KILL",
		`FUNCTION LOAD REPLACE #!lua~name=lib\nredis.register_function('f',function(k,a)return~a[1]end)`, "FCALL f 0 $value", "FCALL_RO f 0 x", "FUNCTION DELETE lib", "FUNCTION KILL",
		"EVAL #!lua~flags=no-writes\nreturn~redis.call('SET','s1','v') 0", "EVAL #!lua~flags=nonsense\nreturn~1 0", "EVAL return~redis.pcall('INCR','l1').err 0", "EVAL return~redis.call('BLPOP','nothing',0) 0", "EVAL return~redis.call('SUBSCRIBE','ch1') 0", "EVAL return~redis.call('PUBLISH','ch1','x') 0",
		"EVAL redis.call('INCR','n')return~redis.error_reply('READONLY~You~can~not') 0", "EVAL redis.call('INCR','n')return~redis.error_reply('LOADING~x') 0", "EVAL redis.call('INCR','n')return~redis.error_reply('NOAUTH~x') 0", "EVAL redis.call('INCR','n')return~redis.error_reply('ERR~Protocol~error:~mine') 0", "EVAL return~{ok='QUEUED'} 0", "EVAL return~{ok='RESET'} 0", "GET n",
		"EVALSHA_RO e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0", "SCRIPT LOAD nonsense", "SCRIPT EXISTS", "SCRIPT FLUSH SYNC|ASYNC|MAYBE", "FUNCTION LIST", "FUNCTION FLUSH", "FUNCTION LOAD nonsense", "FCALL nosuch 0", "FCALL f x",
	}},
	{5, []string{ // blocking commands
		"BLPOP|BRPOP nothing $short", "BLPOP $list $short", "BLPOP nothing $list $short", "BLMOVE l1 l2 LEFT RIGHT $short", "BZPOPMIN $zset $short", "BLMPOP $short 2 l1 l2 LEFT", "BRPOPLPUSH l1 l2 $short", "XREAD BLOCK 5 STREAMS $stream $",
		"XREADGROUP BLOCK 5 GROUP g c STREAMS $stream >", "BLPOP $list 0", "BLMOVE l1 l2 LEFT RIGHT 0", "XREAD BLOCK 0 STREAMS $stream $", "BLPOP l1 x", "BLPOP l1 -1", "WAIT 1 400", "BZPOPMAX $zset 0",
		"XREADGROUP GROUP g c NOACK BLOCK 5 STREAMS $stream >", "XREADGROUP COUNT 1 BLOCK 5 GROUP block streams STREAMS $stream >", "XREAD COUNT 1 BLOCK 5 STREAMS st1 st2 $ 0", "XREAD block 5 STREAMS $stream $ extra", "XREAD BLOCK x STREAMS $stream $", "XREAD BLOCK 5", "XREADGROUP BLOCK 0 NOACK GROUP g c STREAMS $stream >", "XREAD STREAMS block 0",
		"BLMPOP $short 1 l1 RIGHT COUNT 5", "BLMPOP 0 2 l1 l2 RIGHT", "BZMPOP $short 2 z1 z2 MIN COUNT 2", "BZMPOP 0 1 z1 MAX", "BRPOPLPUSH l1 l2 0", "BLMOVE l1 l1 LEFT LEFT $short", "BLPOP $str 0", "BLPOP l1 l2 l1 $short", "WAIT 0 10", "WAIT 1", "WAITAOF 0 0 10", "WAITAOF 1 0 10", "SET s1 v ; WAIT 1 400", "SET s1 v ; WAIT 0 0 ; GET s1",
	}},
	{3, []string{ // large requests and replies
		"SET big $big", "GET big", "SET big $big ; GET big", "ECHO $big", "EVAL local~t={}for~i=1,20000~do~t[i]=i~end~return~t 0", "RPUSH big $big $big ; LRANGE big 0 -1", "SET s1 $long",
		"MULTI ; SET big $big ; GET big ; EXEC", "CLIENT REPLY SKIP ; SET big $big ; PING", "CLIENT REPLY SKIP ; GET big ; PING", "CLIENT SETNAME $big", "SUBSCRIBE $long", "PUBLISH ch1 $big", "EVAL $big 0", "WATCH $big ; MULTI ; PING ; EXEC", "AUTH $big", "SELECT $big", "$big x", "CLIENT $big", "HELLO 3 SETNAME $big",
	}},
	{8, []string{ // less common commands and option orders
		"SORT $list ALPHA STORE l2", "SORT $list BY nosort GET # GET s* LIMIT 0 2 STORE l1", "sort $list desc alpha", "GEORADIUS geo 13 38 500 km STORE z1", "GEORADIUS geo 13 38 500 km WITHDIST ASC COUNT 1", "GEORADIUS_RO geo 13 38 500 km ASC",
		"GEORADIUSBYMEMBER geo p 10 km STOREDIST z2", "GEOSEARCH geo FROMLONLAT 13 38 BYBOX 400 400 km ASC", "GEOSEARCHSTORE z1 geo FROMMEMBER p BYRADIUS 5 km", "OBJECT FREQ $key", "BITOP NOT|AND s1 s2", "BITFIELD_RO $str GET u8 0", "BITPOS $str 1", "PFMERGE hll hll2",
		"ZDIFFSTORE z2 2 z1 z2", "ZINTERSTORE|ZUNIONSTORE z2 2 z1 z2 WEIGHTS 1 2 AGGREGATE MAX", "XCLAIM $stream g c2 0 0-1 JUSTID", "XAUTOCLAIM $stream g c2 0 0 JUSTID", "XGROUP DESTROY $stream g", "XGROUP CREATECONSUMER $stream g c", "XPENDING $stream g", "XSETID $stream 9-9",
		"RESTORE s1 0 nonsense", "SUBSTR $str 0 1", "SETNX|GETSET $str $value", "MSETNX s1 $value s8 $value", "LPUSHX|RPUSHX $list $value", "MIGRATE 127.0.0.1 1 nothing 0 10", "CONFIG GET maxmemory-policy", "CONFIG SET nosuch 1", "CONFIG REWRITE", "ACL USERS",
		"COMMAND GETKEYSANDFLAGS SET k v", "COMMAND DOCS get", "COMMAND LIST FILTERBY PATTERN xread", "OBJECT FREQ", "MEMORY USAGE nothing", "LATENCY RESET", "SLOWLOG RESET", "FUNCTION STATS", "FUNCTION DUMP", "FUNCTION RESTORE nonsense", "FUNCTION LIST LIBRARYNAME lib WITHCODE",
		`FUNCTION LOAD REPLACE #!lua~name=lib2\nredis.register_function('w',function(k,a)return~redis.call('SET',k[1],a[1])end)\nredis.register_function{function_name='r',callback=function(k,a)return~redis.call('GET',k[1])end,flags={'no-writes'}}`, "FCALL w 1 $str $value", "fcall r 1 $str", "FCALL_RO r 1 $str", "FCALL_RO w 1 $str v",
		"EVAL #!lua~flags=allow-oom,allow-stale\nreturn~redis.call('SET',KEYS[1],'x') 1 $str", "EVAL #!js\nreturn~1 0", "EVAL redis.call('SELECT',1)return~redis.call('SET','s1','in~1') 0 ; GET s1", "EVAL return~redis.call('CLIENT','ID') 0", "EVAL return~redis.call('RESET') 0", "EVAL return~redis.acl_check_cmd('SET','s1','v') 0",
		"EVAL return~redis.call('XREAD','BLOCK',0,'STREAMS','st1','$') 0", "EVAL redis.setresp(3)return~redis.call('HGETALL','h1') 0", "eval return~redis.status_reply('OK') 0", "EVAL return~redis.call('FLUSHALL') 0", "EVAL return~{err='ERR~mine'} 0",
		"xread count 1 BLOCK 5 streams $stream $", "xreadgroup block 5 COUNT 1 noack group g c streams $stream >", "XREADGROUP GROUP g BLOCK BLOCK 5 STREAMS $stream >", "XREADGROUP GROUP BLOCK 0 STREAMS $stream >", "XREAD BLOCK 5 BLOCK 6 STREAMS $stream $", "XREAD BLOCK 0 BLOCK 5 STREAMS $stream $", "XREAD BLOCK -1 STREAMS $stream $", "XREAD BLOCK 5 STREAMS $stream 0", "XREAD BLOCK 5 STREAMS $stream +",
		"bzmpop $short 1 $zset max count 1", "BLMPOP $short 1 $list LEFT COUNT 0", "BLMPOP x 1 l1 LEFT", "BLPOP l1 0x0", "BLPOP l1 0.0", "BLPOP l1 inf", "wait 0 1", "WAIT -1 0", "WAIT 0 -1", "WAIT 1 x",
	}},
	{4, []string{ // state changes in unusual contexts
		"MULTI ; SELECT 1 ; GET s1 ; SELECT 0 ; EXEC ; GET s1", "MULTI ; SELECT 1 ; DISCARD ; GET s1", "MULTI ; SELECT x ; EXEC ; GET s1", "MULTI ; SELECT 1 ; EXEC ; MULTI ; GET s1 ; EXEC", "MULTI ; SSUBSCRIBE shard ; PSUBSCRIBE c* ; EXEC ; PING", "MULTI ; CLIENT TRACKING on ; EXEC ; GET s1", "MULTI ; CLIENT TRACKING on BCAST PREFIX s ; CLIENT TRACKING on BCAST PREFIX l ; EXEC ; CLIENT TRACKINGINFO",
		"MULTI ; CLIENT CACHING yes ; EXEC", "CLIENT TRACKING on OPTIN ; MULTI ; CLIENT CACHING yes ; GET s1 ; EXEC ; GET s2", "CLIENT TRACKING on OPTOUT ; CLIENT CACHING no ; GET s1", "HELLO 3 ; CLIENT TRACKING on ; HELLO 2 ; GET s1", "HELLO 3 ; CLIENT TRACKING on ; RESET ; GET s1", "CLIENT NO-TOUCH on ; RESET ; CLIENT NO-TOUCH off", "CLIENT NO-EVICT on ; RESET",
		"HELLO 3 ; SUBSCRIBE ch1 ; SELECT 1 ; GET s1 ; MULTI ; PUBLISH ch1 x ; EXEC", "HELLO 3 ; SUBSCRIBE ch1 ; HELLO 2 ; GET s1", "HELLO 3 ; SUBSCRIBE ch1 ; SET s1 v ; RESET ; PING", "HELLO 3 SETNAME me ; CLIENT GETNAME ; RESET ; CLIENT GETNAME", "HELLO 3 ; BLPOP nothing $short ; HELLO 2 ; BLPOP nothing $short", "WATCH s1 ; HELLO 3 ; MULTI ; GET s1 ; EXEC",
		"WATCH s1 ; AUTH all pw ; MULTI ; GET s1 ; EXEC", "WATCH s1 ; SELECT 1 ; SET s1 other ; SELECT 0 ; MULTI ; GET s1 ; EXEC", "MULTI ; AUTH sel pw ; SET s1 v ; LPUSH l1 v ; EXEC ; ACL WHOAMI", "MULTI ; QUIT ; PING", "MULTI ; CLIENT KILL ID 0 ; EXEC", "MULTI ; DEBUG NOSUCH ; EXEC", "SUBSCRIBE ch1 ; QUIT more",
		"AUTH sel pw ; SET s1 v ; GET l1 ; LRANGE l1 0 -1 ; HGETALL h1 ; HSET h1 a b", "AUTH sel pw ; MULTI ; SET s1 v ; LRANGE l1 0 -1 ; SET l1 v ; EXEC", "AUTH sel pw ; WATCH h1 ; WATCH l9 ; UNWATCH", "AUTH sel pw ; SORT l1 BY s* ALPHA", "AUTH sel pw ; SUBSCRIBE ch1 ; PSUBSCRIBE ch*", "HELLO 3 AUTH sel pw ; CLIENT TRACKING on ; GET s1",
		"READONLY ; GET s1 ; READWRITE", "ASKING ; GET s1", "MULTI ; READONLY ; EXEC ; GET s1", "MULTI ; SCRIPT LOAD return~2 ; EVALSHA 7f923f79fe76194c868d7e1d0820de36700eb649 0 ; EXEC", "MULTI ; FLUSHDB ; EXEC", "MULTI ; WAITAOF 0 0 0 ; EXEC", "MULTI ; XREAD BLOCK 0 STREAMS st1 $ ; EXEC", "MULTI ; BZMPOP 0 1 z1 MIN ; EXEC",
	}},
	{1, []string{ // pipelines longer than one client may have in flight on a shared connection
		"raw " + strings.Repeat(`*2\r\n$3\r\nGET\r\n$2\r\ns1\r\n`, 300), "raw " + strings.Repeat(`*3\r\n$6\r\nINCRBY\r\n$2\r\nn9\r\n$7\r\n1000000\r\n`, 700), "raw " + strings.Repeat(`GET s1\n`, 300), "raw " + strings.Repeat(`*2\r\n$6\r\nSELECT\r\n$1\r\n1\r\n*3\r\n$6\r\nINCRBY\r\n$2\r\nn9\r\n$7\r\n1000000\r\n*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n`, 60),
		"raw " + strings.Repeat(`*1\r\n$5\r\nMULTI\r\n*3\r\n$6\r\nINCRBY\r\n$2\r\nn9\r\n$7\r\n1000000\r\n*1\r\n$4\r\nEXEC\r\n`, 90),
	}},
	{3, []string{ // inline commands
		`raw sUbScRiBe ch1\r\n`, `raw HELLO 3 SETNAME x\r\nGET nothing\r\n`, `raw XREAD BLOCK 5 STREAMS st1 $\r\n`, `raw EVAL "return 1" 0\r\n`, `raw AUTH all pw\r\nACL WHOAMI\r\n`, `raw CLIENT TRACKING on\nGET s1\n`, `raw WATCH s1\nMULTI\nEXEC\n`, `raw *1\r\n$0\r\n\r\n`, `raw WAIT 0 0\n`, `raw XADD st1 9-9 f 'a b'\n`, `raw RESET\nPING\n`,
		`raw PING\r\n`, `raw \r\n`, `raw *0\r\n`, `raw *-1\r\n`, `raw SET "s1" 'a b'\r\n`, `raw GET s1\n`, `raw ECHO "\x41\n"\r\n`, `raw   PING  hi \r\n`, `raw nonsense\r\n`, `raw MULTI\r\nSET s1 v\r\nEXEC\r\n`,
		`raw SELECT 1\r\nGET s1\r\n`, `raw client reply skip\r\nPING\r\nPING\r\n`, `raw *1\r\n$4\r\nPING\r\nGET s1\r\n`, `raw BLPOP l1 0.01\n`, `raw HELLO 3\nGET nothing\n`, `raw \r\n\r\n*0\r\nPING\r\n`, `raw "" x\r\n`, `raw GET\x20s1\r\n`, `raw EXEC\r\n`,
	}},
	{2, []string{ // all reply types
		"DEBUG PROTOCOL string|integer|double|null|array|set|map|attrib|verbatim|true|false|bignum", "HELLO 3 ; DEBUG PROTOCOL attrib|push|map|set|bignum|verbatim ; PING", "DEBUG SLEEP 0.002 ; GET s1", "DEBUG NOSUCH",
		"OBJECT HELP", "CLUSTER INFO", "MEMORY NOSUCH", "ACL NOSUCH", "ACL GETUSER nobody", "ACL DRYRUN reader GET s1", "LATENCY NOSUCH", "MODULE LIST", "SLOWLOG NOSUCH", "COMMAND GETKEYS SET k v", "SAVE extra", "HEXPIRE h1 100 FIELDS 1 f1", "HGETDEL h1 FIELDS 1 f1",
	}},
}

// closingCommands make the server close the connection. They always come last in a step, because
// writing to a closed connection can discard the server's final reply.
var closingCommands = []string{
	`raw *1\r\n!3\r\n`, `raw *2\r\n$3\r\nGET\r\n:5\r\n`, `raw *9999999999\r\n`, `raw *1\r\n$-5\r\n`, `raw *1\r\n$999999999999\r\n`, `raw *x\r\n`, `raw SET "a\r\n`, "QUIT",
}

// adminCommands are commands that an operator runs directly on the servers during a scenario.
var adminCommands = []string{
	"CONFIG SET requirepass pw", "ACL SETUSER default off", "ACL SETUSER all off", "ACL SETUSER all -@write", "ACL SETUSER all >other <pw", "ACL SETUSER some +select +client", "ACL SETUSER reader -select", "ACL DELUSER all|some",
	"CONFIG SET proto-max-bulk-len 1mb", "CONFIG SET notify-keyspace-events KEA", "SCRIPT FLUSH", "CLIENT KILL USER all|some|reader", "PUBLISH ch1 news",
	"ACL SETUSER all|default -select", "ACL SETUSER all|default -hello -multi", "ACL SETUSER all|default -client", "ACL SETUSER all|default resetkeys ~l*", "ACL SETUSER all|default resetchannels &ch1", "ACL SETUSER all|default -@blocking", "ACL SETUSER all|default -publish -spublish -ping", "ACL SETUSER all|default -exec -discard", "ACL SETUSER all|default -reset -watch", "ACL SETUSER sel clearselectors",
	"CONFIG SET maxmemory 1", "SET s1 changed", "RPUSH l1 a b", "XADD st1 9-1 f v", "FLUSHALL",
}

var totalWeight = func() (sum int) {
	for _, group := range templateGroups {
		sum += group.weight
	}
	return sum
}()
