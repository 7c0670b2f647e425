package chaos

import (
	"context"
	"fmt"
	"slices"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
)

// finalData reads the data of the master that the Sentinels agree on. It uses a direct connection
// that bypasses the endpoint.
type finalData struct {
	conn *respclient.Conn
	db   string
}

// dataTimeout limits one query.
const dataTimeout = 10 * time.Second

func openFinalData(ctx context.Context, n *redistest.Node) (*finalData, error) {
	nc, err := n.Host.DialContext(ctx, "tcp", n.Addr)
	if err != nil {
		return nil, fmt.Errorf("read final data from %s: %w", n, err)
	}
	return &finalData{conn: respclient.New(nc, dataTimeout)}, nil
}

func (d *finalData) close() { d.conn.Close() }

func (d *finalData) do(args ...string) (reply, error) {
	r, err := d.conn.Do(args...)
	if err == nil && r.IsError() {
		err = fmt.Errorf("%s", r.Text)
	}
	if err != nil {
		return r, fmt.Errorf("read final data: %s: %w", args[0], err)
	}
	return r, nil
}

// selectDB selects a database; "" means 0.
func (d *finalData) selectDB(db string) error {
	if d.db == db {
		return nil
	}
	number := db
	if number == "" {
		number = "0"
	}
	_, err := d.do("SELECT", number)
	d.db = db
	return err
}

// list returns the elements of a list, or none if the key does not exist.
func (d *finalData) list(db, key string) ([]string, error) {
	if err := d.selectDB(db); err != nil {
		return nil, err
	}
	r, err := d.do("LRANGE", key, "0", "-1")
	return elemTexts(r), err
}

// values returns the values of string keys, with "" for a missing key.
func (d *finalData) values(db string, keys []string) ([]string, error) {
	if err := d.selectDB(db); err != nil {
		return nil, err
	}
	var values []string
	for chunk := range slices.Chunk(keys, 500) {
		r, err := d.do(append([]string{"MGET"}, chunk...)...)
		if err != nil {
			return nil, err
		}
		values = append(values, elemTexts(r)...)
	}
	return values, nil
}

func elemTexts(r reply) []string {
	all := make([]string, len(r.Elems))
	for i, e := range r.Elems {
		all[i] = e.Text
	}
	return all
}

// storedIDs returns the IDs of a series that are present in the data, in stored order.
func (d *finalData) storedIDs(s *series) ([]string, error) {
	if !s.keyPerID {
		return d.list(s.db, s.key)
	}
	ids := make([]string, len(s.writes))
	for i, w := range s.writes {
		ids[i] = w.id
	}
	values, err := d.values(s.db, ids)
	return slices.DeleteFunc(values, func(v string) bool { return v == "" }), err
}

// wrongDBIDs returns the IDs of a series that are in database 0 but belong in another.
func (d *finalData) wrongDBIDs(s *series) ([]string, error) {
	if s.db == "" {
		return nil, nil
	}
	return d.list("", s.key)
}
