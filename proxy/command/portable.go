package command

// portableReads lists the read-only commands that a replica may answer: they depend only on
// replicated data, and have no effect that the master needs. The readonly flag does not imply that,
// so every other command stays on the master. The test's masterReads gives the reasons.
//
// A reply that is unordered, random or approximate by definition is valid from any node.
var portableReads = setOf(`
	echo ping
	dbsize exists expiretime keys pexpiretime pttl ttl type
	bitcount bitfield_ro bitpos digest get getbit getrange lcs mget pfcount stralgo strlen substr
	hexists hexpiretime hget hgetall hlen hmget hpexpiretime hpttl hrandfield hstrlen httl
	lindex llen lpos lrange
	scard sdiff sinter sintercard sismember smembers smismember srandmember sunion
	zcard zcount zdiff zinter zintercard zlexcount zmscore zrandmember zrange zrangebylex zrangebyscore zrank
	zrevrange zrevrangebylex zrevrangebyscore zrevrank zscore zunion
	geodist geohash geopos georadius_ro georadiusbymember_ro geosearch
	xlen xrange xread xrevrange
	arcount arget argetrange argrep arlastitems arlen armget arnext arop arscan
	eval_ro evalsha_ro fcall_ro
	vcard vdim vgetattr vismember vrandmember vrange vsim
	json.arrindex json.arrlen json.get json.mget json.objkeys json.objlen json.resp json.strlen json.type
	bf.card bf.exists bf.mexists cf.count cf.exists cf.mexists cms.info cms.query topk.info
	ts.get ts.mget ts.mrange ts.mrevrange ts.queryindex ts.range ts.revrange`)
