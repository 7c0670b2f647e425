package chaos

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"holdfast/internal/testkit/redistest"
)

// recordReplicatedWrites reads which writes the other nodes have after a master has failed. None
// of them may be missing in the end. The fault must use setUpDisklessSync, so that no full copy
// replaces them before they are read.
func (inj *injector) recordReplicatedWrites(ctx context.Context, failed *redistest.Node) error {
	inj.replicated = make(map[storedWrite]bool)
	for _, n := range nodesExcept(inj.Nodes, failed) {
		var writes map[storedWrite]bool
		// Sentinel closes the connection if it reconfigures the node meanwhile.
		err := retry(ctx, func() (err error) { writes, err = readStoredWrites(ctx, n); return err })
		if err != nil {
			return err
		}
		inj.recordEvent("%s has %d writes", n.Name, len(writes))
		maps.Copy(inj.replicated, writes)
	}
	if len(inj.replicated) == 0 {
		return fmt.Errorf("no node has any write of %s", failed.Name)
	}
	return nil
}

// readStoredWrites returns the writes of all series that a node has. It leaves out queues, whose
// elements may be popped later.
func readStoredWrites(ctx context.Context, n *redistest.Node) (map[storedWrite]bool, error) {
	d, err := openFinalData(ctx, n)
	if err != nil {
		return nil, err
	}
	defer d.close()
	writes := make(map[storedWrite]bool)
	for _, db := range []string{"", selectedDB} {
		if err := d.selectDB(db); err != nil {
			return nil, err
		}
		keys, err := d.do("KEYS", "*")
		if err != nil {
			return nil, err
		}
		for _, key := range elemTexts(keys) {
			switch {
			case strings.HasPrefix(key, "writer-"), strings.HasPrefix(key, "pipeliner-"):
				writes[storedWrite{"keys", key}] = true
			case strings.HasPrefix(key, "list:"):
				ids, err := d.list(db, key)
				if err != nil {
					return nil, err
				}
				for _, id := range ids {
					writes[storedWrite{key, id}] = true
				}
			}
		}
	}
	return writes, nil
}
