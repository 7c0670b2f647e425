package inflight

// MarkUnansweredBy records that a node got the first n commands of the client before they were queued,
// and did not answer them.
func (q *Queue) MarkUnansweredBy(node string, n int) {
	for e := range q.All() {
		if n == 0 {
			return
		}
		if !e.IsInternal() {
			e.unansweredBy = hashNode(node)
			n--
		}
	}
}
