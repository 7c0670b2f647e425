# Alerts for Prometheus: one for each kind of trouble that wants a person, and some that only all nodes
# together show. What each means and how to mend it is in docs/troubles.md; /status and "holdfast status" have
# the trouble in words, with the node that has it. Made by: go test ./doctor -run Alerts -rewrite
groups:
  - name: holdfast
    rules:
      - alert: HoldfastCommandsExpired
        expr: increase(holdfast_commands_refused_total{reason="expired"}[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Commands to {{ $labels.master }} waited for a master for longer than hold.max_wait and got an error"
      - alert: HoldfastCommandsUncertain
        expr: increase(holdfast_commands_refused_total{reason="uncertain"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Clients of {{ $labels.master }} do not know whether a write was applied"
      - alert: HoldfastCommandsUnconfirmed
        expr: increase(holdfast_commands_unconfirmed_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Writes to {{ $labels.master }} were executed, but too few replicas confirmed them (acknowledge)"
      - alert: HoldfastAddressOwners
        expr: sum by (vip) (holdfast_vip_state{state="master"}) != 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} nodes own the virtual addresses of {{ $labels.vip }}"
      - alert: HoldfastAcknowledgeShort
        expr: holdfast_trouble{id="acknowledge-short"} > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: Fewer replicas follow the master than must confirm each write of a listener"
      - alert: HoldfastAcknowledgeUnequal
        expr: holdfast_trouble{id="acknowledge-unequal"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: The replicas have different or unknown priorities, and not all of them must confirm a write"
      - alert: HoldfastAnnouncesHoldfast
        expr: holdfast_trouble{id="announces-holdfast"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A Sentinel names one of holdfast's own listeners as the master"
      - alert: HoldfastAnnouncesLoopback
        expr: holdfast_trouble{id="announces-loopback"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A Sentinel on another machine names a loopback address as the master, which is valid only on that machine"
      - alert: HoldfastBoundNear
        expr: holdfast_trouble{id="bound-near"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: More than 80 % of a limited resource is in use"
      - alert: HoldfastCertificateExpired
        expr: holdfast_trouble{id="certificate-expired"} > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: A TLS certificate has expired, and peers refuse it"
      - alert: HoldfastCertificateExpires
        expr: holdfast_trouble{id="certificate-expires"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A TLS certificate expires within seven days"
      - alert: HoldfastCertificateUnusable
        expr: holdfast_trouble{id="certificate-unusable"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A TLS certificate was renewed, but the new files are invalid or do not fit together"
      - alert: HoldfastClientsBarred
        expr: holdfast_trouble{id="clients-barred"} > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: The master is served, but refuses connections for clients"
      - alert: HoldfastClientsTurnedAway
        expr: holdfast_trouble{id="clients-turned-away"} > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: Clients were turned away in the last five minutes, because `limits.max_clients` or the limit of open files is reached"
      - alert: HoldfastClientsUnattached
        expr: holdfast_trouble{id="clients-unattached"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: Some clients get no connection to the master, while others do"
      - alert: HoldfastDataLost
        expr: holdfast_trouble{id="data-lost"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: The master was restarted without a failover, and came back with an empty, an older or a much smaller data set"
      - alert: HoldfastFailoverAbandoned
        expr: holdfast_trouble{id="failover-abandoned"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: Sentinels began a failover and abandoned it"
      - alert: HoldfastHoldShort
        expr: holdfast_trouble{id="hold-short"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: The Sentinels take longer to notice a crash than commands wait for a new master"
      - alert: HoldfastLineageBroken
        expr: holdfast_trouble{id="lineage-broken"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: The master's data do not continue those that it or the previous master had"
      - alert: HoldfastListenerOpen
        expr: holdfast_trouble{id="listener-open"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A listener is reachable from the network, and nobody has to log in"
      - alert: HoldfastListenerUnbound
        expr: holdfast_trouble{id="listener-unbound"} > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: A listener does not accept clients, usually because another program uses its port"
      - alert: HoldfastLogDropped
        expr: holdfast_trouble{id="log-dropped"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: Log lines were dropped in the last five minutes, because stderr was not read fast enough"
      - alert: HoldfastLoginRefused
        expr: holdfast_trouble{id="login-refused"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A node refuses holdfast's own login"
      - alert: HoldfastMasterStuck
        expr: holdfast_trouble{id="master-stuck"} > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: No master has been served for longer than a failover takes, and there may never be one without help"
      - alert: HoldfastMasterUnserved
        expr: holdfast_trouble{id="master-unserved"} > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: There is no master that can execute commands"
      - alert: HoldfastMasterauthRefused
        expr: holdfast_trouble{id="masterauth-refused"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A node could not follow another one of the same master, because that refuses its `masterauth`"
      - alert: HoldfastNodeUnreachable
        expr: holdfast_trouble{id="node-unreachable"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: The Sentinels see a replica that holdfast cannot reach"
      - alert: HoldfastOldMasterDiverged
        expr: holdfast_trouble{id="old-master-diverged"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: An old master still accepts writes, and holdfast does not make it a replica because it has data that the new one lacks"
      - alert: HoldfastPromotionForbidden
        expr: holdfast_trouble{id="promotion-forbidden"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: The Sentinels cannot make a node master or replica"
      - alert: HoldfastPromotionImpossible
        expr: holdfast_trouble{id="promotion-impossible"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: If the master died now, no replica could replace it"
      - alert: HoldfastQuorumAll
        expr: holdfast_trouble{id="quorum-all"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: The quorum equals the number of Sentinels, so a single dead Sentinel prevents every failover"
      - alert: HoldfastQuorumDiffers
        expr: holdfast_trouble{id="quorum-differs"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: The Sentinels have different quorums, so it depends on which of them are alive whether there is a failover"
      - alert: HoldfastReloadFailed
        expr: holdfast_trouble{id="reload-failed"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: The last reload changed nothing, because the new process could not take over"
      - alert: HoldfastReplicaDown
        expr: holdfast_trouble{id="replica-down"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A replica does not answer the Sentinels"
      - alert: HoldfastReplicaLagging
        expr: holdfast_trouble{id="replica-lagging"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A replica has acknowledged nothing for several seconds, or is more than 64 MiB behind"
      - alert: HoldfastReplicaSmaller
        expr: holdfast_trouble{id="replica-smaller"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A replica would refuse some clients after a failover to it"
      - alert: HoldfastReplicaTwice
        expr: holdfast_trouble{id="replica-twice"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: The Sentinels list one node under two addresses, because the one that it announces has changed"
      - alert: HoldfastReplicaUnlinked
        expr: holdfast_trouble{id="replica-unlinked"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A replica is running but not linked to its master, so it falls behind and may not be promoted"
      - alert: HoldfastReplicaWritable
        expr: holdfast_trouble{id="replica-writable"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A replica accepts writes (`replica-read-only no`), also from clients of a listener with `role: replica`"
      - alert: HoldfastReplicasUnserved
        expr: holdfast_trouble{id="replicas-unserved"} > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: Clients of a listener with `role: replica` have no replica that can serve them"
      - alert: HoldfastReplyUnexpected
        expr: holdfast_trouble{id="reply-unexpected"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: The master has sent a reply that belongs to no command"
      - alert: HoldfastRestartEmpties
        expr: holdfast_trouble{id="restart-empties"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: The master has no persistence (`save \"\"` and `appendonly no`)"
      - alert: HoldfastRestartLoses
        expr: holdfast_trouble{id="restart-loses"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: The master saves only snapshots (`appendonly no`)"
      - alert: HoldfastSaveFailed
        expr: holdfast_trouble{id="save-failed"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A node could not write its data to disk when it last tried"
      - alert: HoldfastSentinelBlind
        expr: holdfast_trouble{id="sentinel-blind"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A Sentinel considers the master down, although it answers holdfast"
      - alert: HoldfastSentinelDeaf
        expr: holdfast_trouble{id="sentinel-deaf"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A Sentinel answers, but its events do not arrive"
      - alert: HoldfastSentinelDisagrees
        expr: holdfast_trouble{id="sentinel-disagrees"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A Sentinel names another master than the one that is served"
      - alert: HoldfastSentinelNoMaster
        expr: holdfast_trouble{id="sentinel-no-master"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A Sentinel has no master of the name in `listeners[].master`"
      - alert: HoldfastSentinelPartial
        expr: holdfast_trouble{id="sentinel-partial"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A Sentinel answers only some of holdfast's requests"
      - alert: HoldfastSentinelStranger
        expr: holdfast_trouble{id="sentinel-stranger"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A configured Sentinel belongs to another group"
      - alert: HoldfastSentinelTilt
        expr: holdfast_trouble{id="sentinel-tilt"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A Sentinel distrusts its clock and takes no part in failovers for 30 s"
      - alert: HoldfastSentinelTwins
        expr: holdfast_trouble{id="sentinel-twins"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: Two Sentinels have the same id, because a `sentinel.conf` or an image was copied"
      - alert: HoldfastSentinelUnheard
        expr: holdfast_trouble{id="sentinel-unheard"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A Sentinel does not answer, or refuses the login in `sentinel.password`"
      - alert: HoldfastSentinelsApart
        expr: holdfast_trouble{id="sentinels-apart"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: Sentinels answer holdfast but do not reach each other, so they cannot vote"
      - alert: HoldfastSentinelsFew
        expr: holdfast_trouble{id="sentinels-few"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: There are only one or two Sentinels, so there is no majority and no failover when one of them dies"
      - alert: HoldfastSentinelsMissing
        expr: holdfast_trouble{id="sentinels-missing"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: Fewer Sentinels answer than a failover needs, so none is possible"
      - alert: HoldfastSentinelsTogether
        expr: holdfast_trouble{id="sentinels-together"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: So many Sentinels run on one machine that the others are no majority without it"
      - alert: HoldfastUsersDiffer
        expr: holdfast_trouble{id="users-differ"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: A replica lacks users that the master has, or has other passwords for them"
      - alert: HoldfastVipAlarm
        expr: holdfast_trouble{id="vip-alarm"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: Two nodes may have owned an address at the same time since the start, or something else needs attention"
      - alert: HoldfastVipFailure
        expr: holdfast_trouble{id="vip-failure"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: The system refused an operation on a virtual address since the start"
      - alert: HoldfastVipFault
        expr: holdfast_trouble{id="vip-fault"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: This node cannot own its virtual addresses, because the interface is down or a capability is missing"
      - alert: HoldfastVipRejected
        expr: holdfast_trouble{id="vip-rejected"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: Adverts of other routers were rejected since the start"
      - alert: HoldfastVipUnfit
        expr: holdfast_trouble{id="vip-unfit"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: This node cannot serve its clients fully, and owns virtual addresses only if no other node can do better"
      - alert: HoldfastVipUnserved
        expr: holdfast_trouble{id="vip-unserved"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: No listener accepts clients at a virtual address, so whoever connects there is refused"
      - alert: HoldfastWritesRefused
        expr: holdfast_trouble{id="writes-refused"} > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: The master refuses all writes"
      - alert: HoldfastWritesStop
        expr: holdfast_trouble{id="writes-stop"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: After a crash of the master, writes would stop although a successor is there"
      - alert: HoldfastWritesUnreplicated
        expr: holdfast_trouble{id="writes-unreplicated"} > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: holdfast has refused writes recently, because replicas were too far behind or too few"
