package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"
)

// A configuration is a page, a password a line. Whoever names a device or a
// disk image by mistake is told so instead of filling the memory.
const (
	maxFileSize   = 1 << 20
	maxSecretSize = 64 << 10
	maxValues     = 1 << 18 // an alias of YAML can stand for thousands
)

// Load reads the configuration in the file at path and what the environment
// adds to it. An empty path means the environment alone. The error names every
// fault, one a line, each beginning with the path of its key.
func Load(path string) (*Config, error) {
	d, err := load(path)
	if err != nil {
		return nil, err
	}
	return d.result()
}

// LoadHealth returns the health section of a configuration, for commands that only talk to a
// running holdfast. Their environment may lack the variables of the service. The rest of the file
// cannot be checked then, and only errors of that section count.
func LoadHealth(path string) (Health, error) {
	d, err := load(path)
	if err != nil {
		return Health{}, err
	}
	if d.hasUnsetVariable {
		d.errs = slices.DeleteFunc(d.errs, func(err error) bool { return !strings.HasPrefix(err.Error(), "health") })
	}
	return d.Health, errors.Join(d.errs...)
}

func load(path string) (d *loader, err error) {
	var data []byte
	if path != "" {
		if data, err = readFile(path, maxFileSize); err != nil {
			return nil, err
		}
	}
	if d, err = parse(data, os.Getenv); err != nil {
		return nil, err
	}
	d.warnEmptyVariables(os.LookupEnv)
	return d, nil
}

// Parse is Load with the file's content and an environment at hand; without
// getenv there is no environment. It reads password files, relative to the
// working directory, and the addresses of the network interfaces where a
// template asks for them.
func Parse(data []byte, getenv func(name string) string) (*Config, error) {
	d, err := parse(data, getenv)
	if err != nil {
		return nil, err
	}
	return d.result()
}

// parse returns an error only if data cannot be decoded. Other errors are in the draft.
func parse(data []byte, getenv func(name string) string) (*loader, error) {
	root, err := parseDocument(data)
	if err != nil {
		return nil, withHint(err, data)
	}
	if getenv == nil {
		getenv = func(string) string { return "" }
	}
	d := &loader{
		Config: Default(), getenv: getenv, lines: splitLines(data),
		origin: make(map[string]string), keyLines: make(map[string]int), hasError: make(map[string]bool),
		redactors: make(map[string]*strings.Replacer), aliased: make(map[*yaml.Node]bool),
	}
	if root != nil {
		findAliased(root, d.aliased)
		d.decodeStruct("", root, reflect.ValueOf(&d.Config).Elem())
	}
	if d.valueCount > maxValues {
		return nil, fmt.Errorf("there are more than %d values, including those that aliases stand for", maxValues)
	}
	d.applyEnvironment()
	d.readSecrets()
	d.check()
	d.warnEmptyListenerPasswords()
	return d, nil
}

func (d *loader) result() (*Config, error) {
	if len(d.errs) > 0 {
		return nil, errors.Join(d.errs...)
	}
	config := d.Config // a copy, so that the draft and the file's text are not kept
	return &config, nil
}

// A draft is a configuration that is still being read. Keys are written as
// paths: listeners[0].mode.
type loader struct {
	Config
	origin     map[string]string // key -> the line or variable that gave it; only keys that were given
	hasError   map[string]bool   // keys that have a fault already
	errs       []error
	valueCount int // decoded so far

	lines    [][]rune            // of the file
	keyLines map[string]int      // key -> its line, even if it has no value
	aliased  map[*yaml.Node]bool // nodes whose anchor is used

	getenv           func(name string) string
	noExpand         bool                         // variables are not expanded in the value that is being decoded
	hasUnsetVariable bool                         // a value needs a variable that is not set
	redactors        map[string]*strings.Replacer // key -> what removes its expanded value from an error
}

// warn notes something that is valid, but probably not what was meant.
func (d *loader) warn(key string, line int, text string) {
	d.warnings = append(d.warnings, key+": "+text+" ("+lineLabel(line)+")")
}

// errorf notes what is wrong with key and where it was said. Only the first
// fault of a key counts: whatever else is wrong with it, or with a key under
// it, follows from that one.
func (d *loader) errorf(key, format string, args ...any) {
	for k := range keyAndParents(key) {
		if d.hasError[k] {
			return
		}
	}
	d.hasError[key] = true
	text := fmt.Sprintf(format, args...)
	if redactor := d.redactors[key]; redactor != nil {
		text = redactor.Replace(text)
	}
	d.errs = append(d.errs, errors.New(key+": "+text+d.originSuffix(key)))
}

// originSuffix says, in brackets, which line or variable gave key, or the nearest key
// above it that was given at all.
func (d *loader) originSuffix(key string) string {
	for k := range keyAndParents(key) {
		if origin := d.origin[k]; origin != "" {
			return " (" + origin + ")"
		}
	}
	return ""
}

// keyAndParents is key and every key above it.
func keyAndParents(key string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for yield(key) {
			i := strings.LastIndexAny(key, ".[")
			if i < 0 {
				return
			}
			key = key[:i]
		}
	}
}

// parseDocument is the only document in data; nil if there is none.
func parseDocument(data []byte) (*yaml.Node, error) {
	var root, next yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	if err := decoder.Decode(&root); err == io.EOF {
		return nil, nil
	} else if err != nil {
		return nil, syntaxError(err)
	}
	// A decoder stops after one document and would ignore whatever follows.
	if err := decoder.Decode(&next); err == nil {
		return nil, fmt.Errorf("a second document begins (line %d); a configuration is one document", next.Line)
	} else if err != io.EOF {
		return nil, syntaxError(err)
	}
	content := root.Content[0]
	switch {
	case content.Kind == yaml.MappingNode:
		return content, nil
	case content.Kind == yaml.ScalarNode && content.ShortTag() == "!!null":
		return nil, nil
	}
	return nil, fmt.Errorf("not a configuration: that is a mapping, lines of key: value (line %d)", content.Line)
}

// syntaxError tells it to an operator. An unquoted password that begins with a
// star is YAML for "the value of the anchor so named", and the parser's own
// text would print it.
func syntaxError(err error) error {
	text := strings.TrimPrefix(err.Error(), "yaml: ")
	if strings.HasPrefix(text, "unknown anchor") {
		text = "a value that begins with * stands for an anchor, and there is none of this name; if it is text, put quotes around it"
	}
	return errors.New("not YAML: " + text)
}

// withHint adds the remedy to a syntax error that comes from a value without quotes inside [...]
// or {...}. A cause is named only if the error changes once it is removed.
func withHint(err error, data []byte) error {
	changesError := func(changed []byte) bool {
		_, other := parseDocument(changed)
		return other == nil || other.Error() != err.Error()
	}
	switch {
	case changesError(variableRef.ReplaceAll(data, []byte("x"))):
		return fmt.Errorf(`%w; inside [...] or {...}, put quotes around a value with a variable: "${NAME}"`, err)
	case changesError(commentedPassword.ReplaceAll(data, []byte("${1}x"))):
		return fmt.Errorf("%w; a password begins with #, which starts a comment in YAML; %s", err, msgQuotePassword)
	}
	return err
}

// readConfiguredFile is readFile for a file that the configuration names. The error does not
// repeat the name where that may be what was to stand in the file: the commonest slip
// with a password_file or a key_file.
func readConfiguredFile(path string, limit int64) ([]byte, error) {
	data, err := readFile(path, limit)
	var pathErr *fs.PathError
	dir := filepath.Dir(path)
	if _, statErr := os.Stat(dir); filepath.IsAbs(path) || dir != "." && statErr == nil || !errors.As(err, &pathErr) {
		return data, err
	}
	return nil, fmt.Errorf("%w; the name is not repeated here, because it may be a secret itself", pathErr.Err)
}

// readFile is what is in the file at path, if it is no longer than limit bytes.
func readFile(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(data)) > limit {
		return nil, fmt.Errorf("%s is longer than %v", path, Size(limit))
	}
	return data, nil
}
