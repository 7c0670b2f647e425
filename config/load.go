package config

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"
)

// Size limits, so that naming a device or a disk image by mistake causes an error instead of
// exhausting memory.
const (
	maxFileSize   = 1 << 20
	maxSecretSize = 64 << 10
)

// Load reads the configuration from the file at path and from the environment. With an empty path
// it uses only the environment. The error lists all problems, one per line, each starting with the
// path of its key.
func Load(path string) (*Config, error) { return LoadWithFlags(path, Flags{}) }

// LoadWithFlags is like Load, but also applies flags.
func LoadWithFlags(path string, flags Flags) (*Config, error) {
	d, err := load(path, flags)
	if err != nil {
		return nil, err
	}
	return d.result()
}

// LoadHealth returns the health section of a configuration, for subcommands that only query a
// running holdfast. Their environment may lack the variables of the service. In that case the rest
// of the file cannot be validated, and only errors in the health section are returned.
func LoadHealth(path string) (Health, error) {
	d, err := load(path, Flags{})
	if err != nil {
		return Health{}, err
	}
	if d.hasUnsetVariable {
		d.errs = slices.DeleteFunc(d.errs, func(err error) bool { return !strings.HasPrefix(err.Error(), "health") })
	}
	return d.Health, errors.Join(d.errs...)
}

func load(path string, flags Flags) (d *loader, err error) {
	var data []byte
	if path != "" {
		if data, err = readFile(path, maxFileSize); err != nil {
			return nil, err
		}
	}
	used := make(map[string]bool)
	getenv := func(name string) string {
		used[name] = true
		return os.Getenv(name)
	}
	if d, err = parse(data, getenv, flags); err != nil {
		return nil, err
	}
	d.warnUnknownVariables(os.Environ(), used)
	d.warnEmptyVariables(os.LookupEnv)
	return d, nil
}

// Parse is like Load, but takes the file content and the environment as arguments. A nil getenv
// means an empty environment. Parse still reads password files, relative to the working directory,
// and queries the network interfaces for address templates.
func Parse(data []byte, getenv func(name string) string) (*Config, error) {
	d, err := parse(data, getenv, Flags{})
	if err != nil {
		return nil, err
	}
	return d.result()
}

// parse returns an error only if data cannot be decoded. Other errors are collected in the loader.
func parse(data []byte, getenv func(name string) string, flags Flags) (*loader, error) {
	root, text, err := readDocument(data)
	if err != nil {
		return nil, errors.Join(lookalikeError(text), err)
	}
	if getenv == nil {
		getenv = func(string) string { return "" }
	}
	d := newLoader(Default(), getenv)
	d.lines, d.hasFile = splitLines(text), root != nil
	if root != nil {
		findAliased(root, d.aliased)
		d.decodeStruct("", root, reflect.ValueOf(&d.Config).Elem())
	}
	if err := d.expansionError(); err != nil {
		return nil, err
	}
	d.applyEnvironment()
	ofEndpoint := d.applyFlags(flags)
	if err := d.expansionError(); err != nil {
		return nil, err
	}
	d.applyURLMaster(d.resolveSentinelAddresses("sentinel.addresses", d.Sentinel.Addresses))
	d.applyRepeatedSentinels()
	d.addSentinelEndpoint(flags.SentinelListen)
	for key, value := range ofEndpoint.All() {
		d.applySetting(key, value)
	}
	d.readSecrets()
	d.check()
	d.warnEmptyListenerPasswords()
	d.warnEmptyTLS()
	d.warnSuspiciousTexts()
	if err := lookalikeError(text); err != nil && len(d.errs) > 0 {
		d.errs = slices.Insert(d.errs, 0, err)
	}
	return d, nil
}

func newLoader(c Config, getenv func(name string) string) *loader {
	return &loader{
		Config: c, getenv: getenv,
		origin: make(map[string]string), keyLines: make(map[string]int), hasError: make(map[string]bool),
		redactors: make(map[string]*strings.Replacer), aliased: make(map[*yaml.Node]bool), bareNumbers: make(map[string]bool),
		splitLists: make(map[string][]string), referenced: make(map[string]bool),
	}
}

func (ld *loader) result() (*Config, error) {
	if len(ld.errs) > 0 {
		return nil, errors.Join(ld.errs...)
	}
	config := ld.Config // copy, so that the loader and the file content are not retained
	return &config, nil
}

// A loader builds a Config and collects its errors. Keys are identified by paths such as
// listeners[0].mode.
type loader struct {
	Config
	origin   map[string]string // key -> the line, variable or flag that set it; unset keys are absent
	hasError map[string]bool   // keys that already have an error
	errs     []error

	valueCount   int                 // number of values decoded so far
	expandedSize int64               // their size in bytes
	splitLists   map[string][]string // results of splitList, which is too slow to repeat for each alias

	texts              []textValue     // the string fields that have been set
	bareNumbers        map[string]bool // durations that were written without a unit
	hasDefaultListener bool            // the listener does not come from the file

	hasFile  bool                // there is a file with at least one key
	lines    [][]rune            // the file content
	keyLines map[string]int      // key -> its line, even if it has no value
	aliased  map[*yaml.Node]bool // nodes that an alias refers to

	getenv           func(name string) string
	noExpand         bool                         // do not expand variables in the value being decoded
	hasUnsetVariable bool                         // a value refers to an unset variable
	referenced       map[string]bool              // variables that the file refers to
	redactors        map[string]*strings.Replacer // key -> replacer that removes its expanded value from errors
}

// readConfiguredFile is readFile for a path from the configuration. The error omits the path if it
// could be the secret itself, which is the most common mistake with password_file and key_file.
func readConfiguredFile(path string, limit int64) ([]byte, error) {
	data, err := readFile(path, limit)
	var pathErr *fs.PathError
	dir := filepath.Dir(path)
	if _, statErr := os.Stat(dir); filepath.IsAbs(path) || dir != "." && statErr == nil || !errors.As(err, &pathErr) {
		return data, err
	}
	return nil, fmt.Errorf("%w; the file name is not shown, because it may be the secret itself", pathErr.Err)
}

// readFile returns the content of the file at path. It fails if the file is longer than limit
// bytes.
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
		return nil, fmt.Errorf("%s is larger than %v", path, Size(limit))
	}
	return data, nil
}
