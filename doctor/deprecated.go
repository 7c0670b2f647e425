package doctor

import (
	"bytes"
	"encoding/json"
)

// UnmarshalJSON decodes a trouble. It also accepts a string, as in the status of release 18176ed;
// only Text is set then.
func (t *Trouble) UnmarshalJSON(data []byte) error {
	if bytes.HasPrefix(data, []byte(`"`)) {
		*t = Trouble{}
		return json.Unmarshal(data, &t.Text)
	}
	type plain Trouble // without this method
	return json.Unmarshal(data, (*plain)(t))
}
