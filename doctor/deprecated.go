package doctor

import (
	"bytes"
	"encoding/json"
)

// UnmarshalJSON decodes a trouble. It also accepts a plain string, the format of release 18176ed,
// in which case only Text is set.
func (t *Trouble) UnmarshalJSON(data []byte) error {
	if bytes.HasPrefix(data, []byte(`"`)) {
		*t = Trouble{}
		return json.Unmarshal(data, &t.Text)
	}
	type plain Trouble // drops this method, to avoid recursion
	return json.Unmarshal(data, (*plain)(t))
}
