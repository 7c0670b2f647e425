// Package redistest runs real Redis or Valkey clusters with Sentinels, and scripted servers for
// behaviour that real ones cannot produce on demand. Tests, the demo and the benchmarks use it.
//
// It guarantees the following:
//   - Every process that it starts is killed by pid, or by the kernel when this process exits.
//   - Servers listen only on loopback or in private network namespaces.
//   - Stop leaves no process, directory, namespace or goroutine behind.
//   - It waits for conditions, never for a fixed time.
package redistest

import "time"

// Options describe a cluster. The zero value is one master without Sentinels.
type Options struct {
	Replicas         int           // number of replicas; there is always one master
	Sentinels        int           // 0: no failover, and Master queries the data nodes
	MasterName       string        // "": mymaster
	Password         string        // of the data nodes; used by clients, replicas and Sentinels
	SentinelPassword string        // of the Sentinels; used by clients and other Sentinels
	Quorum           int           // 0: the majority of Sentinels
	DownAfter        time.Duration // 0: 1 s. Whole milliseconds.
	FailoverTimeout  time.Duration // 0: 10 s. Whole milliseconds.
	Server           string        // server binary; see FindServer
	Args             []string      // extra arguments for the data nodes: "--appendonly", "yes"
	SentinelConf     []string      // extra lines appended to sentinel.conf
	Namespaces       bool          // run each node in its own network namespace, for Partition; needs root
	Endpoints        int           // with Namespaces: number of hosts for the caller's use (see Cluster.Endpoints); 0: 1

	// These have one element for each data node, or none. They apply whenever the node is a replica.
	Priorities []int           // replica-priority
	Lags       []time.Duration // replication lag; see Cluster.AddressMap. Not with Namespaces.
}

// withDefaults fills in unset options and resolves Server to a path.
func (o Options) withDefaults() (Options, error) {
	if o.MasterName == "" {
		o.MasterName = "mymaster"
	}
	if o.Quorum == 0 {
		o.Quorum = o.Sentinels/2 + 1
	}
	if o.DownAfter == 0 {
		o.DownAfter = time.Second
	}
	if o.FailoverTimeout == 0 {
		o.FailoverTimeout = 10 * time.Second
	}
	o.Endpoints = max(o.Endpoints, 1)
	var err error
	o.Server, err = FindServer(o.Server)
	return o, err
}
