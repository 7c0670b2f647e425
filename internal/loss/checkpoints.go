package loss

import (
	"slices"

	"holdfast/internal/nodeinfo"
)

// checkpoint says that a replication stream, up to an offset, has all writes of a Mark, apart from those
// that an earlier verdict has dealt with.
type checkpoint struct {
	Mark
	stream string
	offset int64
}

// maxCheckpoints keeps one for each second of the last eight minutes, and ever fewer of the time before.
const maxCheckpoints = 1024

// checkpoints are sorted by time.
type checkpoints []checkpoint

func (all *checkpoints) add(c checkpoint) {
	if n := len(*all); n > 0 {
		switch last := &(*all)[n-1]; {
		case c.at.Before(last.at):
			return
		case c.stream == last.stream && c.count == last.count:
			// The stream has grown by other data, such as the Sentinels' messages.
			last.at, last.offset = c.at, min(last.offset, c.offset)
			return
		}
	}
	if len(*all) == maxCheckpoints {
		kept := (*all)[:0]
		for i, c := range *all {
			if i%2 == 0 || i >= maxCheckpoints/2 {
				kept = append(kept, c)
			}
		}
		*all = kept
	}
	*all = append(*all, c)
}

// rewindTo returns the last checkpoint whose writes a master with this history has, and drops the later
// ones. They may leave out writes that were lost before and that this master has.
func (all *checkpoints) rewindTo(h nodeinfo.History) (c checkpoint, found bool) {
	for i, c := range slices.Backward(*all) {
		if c.stream == h.ID || c.stream == h.PrevID && c.offset <= h.PrevOffset {
			*all = (*all)[:i+1]
			return c, true
		}
	}
	return checkpoint{}, false
}

func (all checkpoints) hasStream(id string) bool {
	return slices.ContainsFunc(all, func(c checkpoint) bool { return c.stream == id })
}
