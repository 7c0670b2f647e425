package nodeinfo

import (
	"cmp"
	"errors"
	"fmt"
	"maps"

	"holdfast/node"
)

// Query reads sections of INFO in one round trip. See Read for the result.
func Query(c *node.Conn, sections ...string) (Info, error) {
	replies, err := c.Pipeline(InfoCommands(sections...)...)
	if err != nil {
		return Parse(nil), err
	}
	return Read(replies...)
}

// InfoCommands returns one INFO per section, because several in one command need Redis 7.
func InfoCommands(sections ...string) (commands [][]string) {
	for _, name := range sections {
		commands = append(commands, []string{"INFO", name})
	}
	return commands
}

// Read combines replies to INFO. If the node has refused some, it returns the others and the first
// refusal.
func Read(replies ...node.Reply) (Info, error) {
	var refusal error
	fields := make(map[string]string)
	for _, reply := range replies {
		err := reply.Info(fields)
		if err != nil && !node.Refused(err) {
			return Parse(nil), err
		}
		refusal = cmp.Or(refusal, err)
	}
	return Parse(fields), refusal
}

// ErrNoSetting is returned for a setting that the node does not have.
var ErrNoSetting = errors.New("CONFIG GET returned no value")

// ConfigGet returns the value of one setting.
func ConfigGet(c *node.Conn, name string) (string, error) {
	reply, err := c.Do("CONFIG", "GET", name)
	if err != nil {
		return "", err
	}
	settings, err := ReadConfig(reply)
	value, ok := settings[name]
	if err == nil && !ok {
		err = fmt.Errorf("%w for %s", ErrNoSetting, name)
	}
	return value, err
}

// ConfigCommands returns one CONFIG GET per setting, because several in one command need Redis 7.
func ConfigCommands(names ...string) (commands [][]string) {
	for _, name := range names {
		commands = append(commands, []string{"CONFIG", "GET", name})
	}
	return commands
}

// ReadConfig combines replies to CONFIG GET, and returns the first error among them. settings is nil
// if all are errors.
func ReadConfig(replies ...node.Reply) (settings map[string]string, err error) {
	for _, reply := range replies {
		fields, replyErr := reply.Fields()
		if err = cmp.Or(err, replyErr); replyErr != nil {
			continue
		}
		if settings == nil {
			settings = make(map[string]string)
		}
		maps.Copy(settings, fields)
	}
	return settings, err
}
