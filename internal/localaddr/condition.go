package localaddr

import (
	"errors"
	"strconv"
)

// Condition is the value of --if-local and if_local: a boolean, or a port. It is a flag.Value.
type Condition struct {
	Enabled bool
	Port    uint16 // 0 for any
}

// Set parses text. 0 and 1 are booleans, as in the releases that accept no port.
func (c *Condition) Set(text string) error {
	if enabled, err := strconv.ParseBool(text); err == nil {
		*c = Condition{Enabled: enabled}
		return nil
	}
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil || port < 2 {
		return errors.New("must be true, false or a port from 2 to 65535")
	}
	*c = Condition{Enabled: true, Port: uint16(port)}
	return nil
}

func (c *Condition) String() string {
	if c.Port != 0 {
		return strconv.Itoa(int(c.Port))
	}
	return strconv.FormatBool(c.Enabled)
}

// IsBoolFlag makes the value optional.
func (*Condition) IsBoolFlag() bool { return true }
