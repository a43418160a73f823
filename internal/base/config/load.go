package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/magiconair/properties"
	"github.com/pelletier/go-toml/v2"

	"chronik/internal/base/lists"
	"chronik/internal/base/units"
)

// EnvPrefix begins the names of environment variables that set keys: CHRONIK_NUM_PARTITIONS is
// num.partitions.
const EnvPrefix = "CHRONIK_"

// EnvConfig is the environment variable that replaces the flag --config.
const EnvConfig = EnvPrefix + "CONFIG"

// Sources are the inputs of a configuration, all optional.
type Sources struct {
	Flags    map[string]string // values of given flags and arguments, by key
	Set      []string          // KEY=VALUE; the last value of a key wins
	Environ  []string          // NAME=VALUE, as returned by os.Environ
	FileName string            // for messages; the extension .properties selects Kafka's format
	File     []byte            // TOML, or Kafka's server.properties
	Base     map[string]string // values by key that all other sources override, from --secure
	Host     Host              // if nil, KAFKA_* variables are not read
}

// Host gives [Load] access to the machine or container.
type Host interface {
	// Name returns the host name.
	Name() string
	// ReadFile returns a text file that a variable names, or that Kafka's images look for.
	ReadFile(name string) ([]byte, error)
	// Volume chooses the data directory in a container: own (the default of chronik's image), one
	// of logDirs, or a directory that other Kafka images use.
	Volume(own string, logDirs []string) string
	// PredatesVariables reports whether the data directory was created by a release that ignored
	// KAFKA_* variables.
	PredatesVariables(dir string) bool
}

// loading collects settings and errors from the sources.
type loading struct {
	settings map[string]Setting
	image    map[string]Setting // the defaults of the container image
	ignored  []Ignored
	errs     []error
}

// Load returns the configuration given by the sources. The precedence, strongest first, is: flags,
// Set, CHRONIK_* variables, KAFKA_* variables, the file, and the defaults of the container image.
// The error lists every unknown key and invalid value with its place and the nearest valid key.
// Settings without effect are in [Config.Ignored]. Durations and sizes may have units.
func Load(src Sources) (*Config, error) {
	l := collect(src, forImages{})
	given, unread := selectForImages(src, l)
	if given.empty() {
		l.ignored = append(l.ignored, unread...)
		return l.config(src.Host)
	}
	c, err := collect(src, given).config(src.Host)
	if err != nil {
		return nil, fmt.Errorf("%w\n%s", err, variablesHint)
	}
	c.ignored = append(c.ignored, unread...)
	for _, v := range given.variables {
		c.variables = append(c.variables, v.name)
	}
	return c, nil
}

// HTTPAddress returns the value and the place of the key http, whether or not the other keys are
// valid.
func HTTPAddress(src Sources) (addr, place string) {
	l := collect(src, forImages{})
	if s, ok := l.settings["http"]; ok {
		return strings.TrimSpace(s.Value), s.Place
	}
	return cmp.Or(l.image["http"].Value, brokerIndex["http"].Default), cmp.Or(l.image["http"].Place, "its default")
}

func (l *loading) config(host Host) (*Config, error) {
	for _, name := range slices.Sorted(maps.Keys(l.settings)) {
		s := l.settings[name]
		var err error
		if s.Value, err = units.Plain(name, s.Value); err != nil {
			l.errs = append(l.errs, fmt.Errorf("%s: %s: %w", s.Place, name, err))
		}
		l.settings[name] = s
	}
	if err := errors.Join(l.errs...); err != nil {
		return nil, err
	}
	settings, ignored, err := translate(l.settings, l.image, host)
	if err != nil {
		return nil, err
	}
	c, err := New(settings)
	if err != nil {
		return nil, err
	}
	if err := c.checkLoginPlugins(l.settings); err != nil {
		return nil, err
	}
	c.ignored = append(l.ignored, ignored...)
	return c, nil
}

// collect reads all sources, lowest precedence first. given holds the variables and files that are
// meant for Kafka's container images.
func collect(src Sources, given forImages) *loading {
	l := &loading{settings: map[string]Setting{}, image: imageDefaults(src.Environ)}
	if given.properties != "" {
		l.mountedProperties(given.properties, src)
	}
	if src.FileName != "" {
		read := l.toml
		if isProperties(src.FileName, src.File) {
			read = l.properties
		}
		if err := read(src.FileName, src.File); err != nil {
			l.errs = append(l.errs, err)
		}
	}
	for name, value := range src.Base { // last, so that a key in the file is not reported as set twice
		if _, ok := l.settings[name]; !ok {
			l.add(name, value, basePlace)
		}
	}
	l.layer(func() { l.variables(given, src.Host) })
	l.layer(func() { l.environ(src.Environ) })
	l.layer(func() { l.arguments(src) })
	return l
}

// basePlace is the place of the settings in Sources.Base.
const basePlace = "--secure"

// layer calls read to add a source that overrides the earlier ones.
//
// Kafka has several keys for some values, with a fixed precedence: log.retention.ms wins over
// log.retention.hours. So KAFKA_LOG_RETENTION_MS would win over --set log.retention.hours=1,
// although --set is the stronger source. layer removes the variable's setting in such a case.
func (l *loading) layer(read func()) {
	below := maps.Clone(l.settings)
	read()
	displace := func(name, by string) {
		if s, ok := below[name]; ok && l.settings[name] == s {
			l.ignored = append(l.ignored, Ignored{Name: name, Place: s.Place, Why: "overridden by " + l.settings[by].Place})
			delete(l.settings, name)
		}
	}
	for name, s := range l.settings {
		if s == below[name] {
			continue
		}
		if was := below[name]; was.ofVariable() && was.Value != s.Value {
			l.ignored = append(l.ignored, Ignored{Name: name, Place: was.Place, Why: "overridden by " + s.Place})
		}
		if brokerIndex[name] == nil {
			continue
		}
		if name == "cluster.voters" {
			displace(quorumVoters, name)
		}
		for _, stronger := range brokerIndex[name].Before {
			// Remove only the settings of variables. If a file's log.retention.ms were removed, an
			// upgrade could delete records that the file has always protected.
			if below[stronger].ofVariable() && !s.ofVariable() {
				displace(stronger, name)
			}
		}
	}
}

func (l *loading) arguments(src Sources) {
	for _, s := range src.Set {
		name, value, ok := strings.Cut(s, "=")
		if !ok {
			key, _, _ := strings.Cut(strings.Replace(s, ":", " ", 1), " ") // keep only the first word: the rest may be a password
			l.errs = append(l.errs, fmt.Errorf("--set %s: want KEY=VALUE", key))
			continue
		}
		if name = strings.TrimSpace(name); hasUsers(name) {
			l.errs = append(l.errs, fmt.Errorf("--set %s: other users of this machine could see "+
				"the value in the list of processes: set it in a file or the environment", name))
			continue
		}
		l.add(name, value, "--set")
	}
	for name, value := range src.Flags {
		place := "argument"
		if flag := brokerIndex[name].Flag; flag != "" {
			place = "--" + flag
		}
		l.add(name, value, place)
	}
}

// hasUsers reports whether a key's value holds users' passwords that take effect. The key may be
// that of a single listener.
func hasUsers(name string) bool {
	return strings.HasSuffix(name, "sasl.jaas.config")
}

func (l *loading) add(name, value, place string) {
	if rest, ok := strings.CutPrefix(name, listenerPrefix); ok && !isOfListener(name) {
		_, key, _ := strings.Cut(rest, ".")
		l.errs = append(l.errs, fmt.Errorf("%s: %s: want listener.name.NAME.KEY: %w",
			place, name, unknown("key", key, brokerIndex, refusedBrokerKeys, topicIndex)))
		return
	}
	if brokerIndex[name] == nil && !isOfListener(name) {
		l.errs = append(l.errs, fmt.Errorf("%s: %w", place, CheckBroker(name, value)))
		return
	}
	l.settings[name] = Setting{Value: value, Place: place}
}

func (l *loading) environ(environ []string) {
	for _, entry := range environ {
		variable, value, _ := strings.Cut(entry, "=")
		key, ok := strings.CutPrefix(variable, EnvPrefix)
		if !ok || key == "" || variable == EnvConfig || notAKey(variable, value) {
			continue
		}
		name := strings.ToLower(strings.ReplaceAll(key, "_", "."))
		if brokerIndex[name] == nil && stray(name) {
			l.ignored = append(l.ignored, Ignored{Name: variable, Place: "environment", Why: unknownName})
			continue
		}
		l.add(name, value, variable)
	}
}

// unknownName is the explanation given for a setting that is ignored because its name is unknown.
const unknownName = "no such key"

// stray reports whether an environment variable is probably meant for another program: its name is
// neither a Kafka key nor a misspelling of a key.
func stray(name string) bool {
	_, refused := refusedBecause(name, refusedBrokerKeys)
	return !refused && topicIndex[name] == nil && misspelled(name, brokerIndex) == "" && decorated(name) == ""
}

// decorated recognizes a one-word key with a redundant word added: for data.dir, it returns data.
// It returns "" if there is none.
func decorated(name string) string {
	key, more, _ := strings.Cut(name, ".")
	if brokerIndex[key] != nil && slices.Contains([]string{"dir", "directory", "path", "addr", "address", "port", "listen"}, more) {
		return key
	}
	return ""
}

// forServices matches the variables that Kubernetes adds to every container for a service whose
// name begins with "chronik" or "kafka".
var forServices = lazyRegexp(`^(CHRONIK|KAFKA)_(.+_)?(SERVICE_(HOST|PORT(_.+)?)|PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)$`)

func isServiceLink(variable, value string) bool {
	return forServices().MatchString(variable) && (!strings.HasSuffix(variable, "_PORT") ||
		strings.HasSuffix(variable, "P_PORT") && strings.Contains(variable, "_PORT_") ||
		strings.HasSuffix(variable, "_SERVICE_PORT") || strings.Contains(value, "://"))
}

// notAKey reports whether an environment variable sets no key although it has the prefix of keys,
// because it belongs to client commands, Kubernetes, the image or chronik's tests.
func notAKey(variable, value string) bool {
	name := strings.TrimPrefix(variable, EnvPrefix)
	switch name {
	case "BOOTSTRAP", "USER", "PASSWORD", "NEW_PASSWORD", "HTTP_TOKEN", "COMMAND_CONFIG", "PORT", "BIN", "SEEDS", "ORACLE", "REQUIRE_CLIENTS",
		"REGISTRY_AUTH", "SOURCE_AUTH":
		return true
	}
	return isServiceLink(variable, value) || strings.HasPrefix(name, "TEST_") || imageVariables[variable] != ""
}

// toml reads a TOML file. Keys contain dots, and mean the same whether they are quoted, dotted or
// nested in tables.
func (l *loading) toml(fileName string, file []byte) error {
	var table map[string]any
	if err := toml.Unmarshal(file, &table); err != nil {
		return tomlError(fileName, file, err)
	}
	lines := tomlLines(file)
	eachKey("", table, func(name string, value any) {
		at := append(lines[name], 0, 0) // pad with zeros, which stand for an unknown line
		if _, ok := l.settings[name]; ok {
			l.errs = append(l.errs, fmt.Errorf("%s: %s is already set on line %d", placeOf(fileName, at[1]), name, at[0]))
			return
		}
		l.add(name, tomlValue(value), placeOf(fileName, at[0]))
	})
	return nil
}

// eachKey calls f for each key of a table and of the tables in it, sorted. An empty table is a key
// without a value.
func eachKey(prefix string, table map[string]any, f func(name string, value any)) {
	for _, key := range slices.Sorted(maps.Keys(table)) {
		if inner, ok := table[key].(map[string]any); ok && len(inner) > 0 {
			eachKey(prefix+key+".", inner, f)
		} else {
			f(prefix+key, table[key])
		}
	}
}

func tomlValue(v any) string {
	switch v := v.(type) {
	case []any:
		return strings.Join(lists.Map(v, func(element any) string { return fmt.Sprint(element) }), ",")
	case map[string]any: // an empty table
		return ""
	default:
		return fmt.Sprint(v)
	}
}

func placeOf(fileName string, line int) string {
	if line == 0 {
		return fileName
	}
	return fmt.Sprintf("%s:%d", fileName, line)
}

// tomlLines returns the lines that set each key, and under "[name]" the lines of table headers. It
// does not look into inline tables.
func tomlLines(file []byte) map[string][]int {
	lines := map[string][]int{}
	table, number := "", 0
	for line := range strings.Lines(string(file)) {
		number++
		name, _, isKey := strings.Cut(strings.TrimSpace(line), "=")
		if header, ok := strings.CutPrefix(name, "["); ok && strings.Contains(header, "]") {
			name = plainKey(header[:strings.IndexByte(header, ']')])
			table, name = name+".", "["+name+"]"
		} else if isKey && name[:min(1, len(name))] != "#" {
			name = table + plainKey(name)
		} else {
			continue
		}
		lines[name] = append(lines[name], number)
	}
	return lines
}

func plainKey(key string) string {
	parts := strings.Split(key, ".")
	for i := range parts {
		parts[i] = strings.TrimSpace(parts[i])
	}
	return strings.NewReplacer(`"`, "", "'", "").Replace(strings.Join(parts, "."))
}

// tomlError adds the position to a syntax error and, for common mistakes, the correct form.
func tomlError(fileName string, file []byte, err error) error {
	if !utf8.Valid(file) {
		row := 1
		for line := range bytes.Lines(file) {
			if !utf8.Valid(line) {
				break
			}
			row++
		}
		return fmt.Errorf("%s:%d: invalid UTF-8: save the file as UTF-8", fileName, row)
	}
	var at *toml.DecodeError
	if !errors.As(err, &at) || strings.Contains(at.Error(), " already ") {
		return keyConflict(fileName, tomlLines(file), err)
	}
	row, column := at.Position()
	hint := ""
	if lines := strings.Split(string(file), "\n"); row > 0 && row <= len(lines) {
		key, value, ok := strings.Cut(lines[row-1], "=")
		if value = strings.TrimSpace(value); ok && value != "" && !strings.ContainsAny(value, "\"'[{#") {
			hint = fmt.Sprintf(" (put text in quotes: %s = %q)", strings.TrimSpace(key), value)
		}
	}
	return fmt.Errorf("%s:%d:%d: %s%s", fileName, row, column, at.Error(), hint)
}

// keyConflict describes an error about two conflicting TOML keys. The decoder's own error names
// only one of them.
func keyConflict(fileName string, lines map[string][]int, err error) error {
	for _, name := range slices.Sorted(maps.Keys(lines)) {
		at := lines[name]
		if len(at) > 1 {
			return fmt.Errorf("%s:%d: %s is already set on line %d", fileName, at[1], name, at[0])
		}
		for i := range name {
			if outer := name[:i]; name[i] == '.' && lines[outer] != nil {
				return fmt.Errorf("%s:%d: %s conflicts with %s on line %d: put the shorter key in quotes, as in \"log.sync\" = \"commit\"",
					fileName, at[0], name, outer, lines[outer][0])
			}
		}
	}
	return fmt.Errorf("%s: %w", fileName, err)
}

// kafkaFile matches a line that is typical of Kafka's server.properties and invalid in TOML, where
// the value would need quotes.
var kafkaFile = lazyRegexp(`(?m)^\s*(process\.roles|broker\.id|node\.id|listeners|log\.dirs|zookeeper\.connect)\s*[=:]\s*[^\s"'\[0-9]`)

func isProperties(name string, file []byte) bool {
	name = strings.ToLower(name)
	return strings.HasSuffix(name, ".properties") || !strings.HasSuffix(name, ".toml") && kafkaFile().Match(file)
}

// ParseProperties parses a properties file without expanding references. Java reads such files as
// ISO 8859-1, but most editors save them as UTF-8. Its errors may quote passwords.
func ParseProperties(file []byte) (*properties.Properties, error) {
	encoding := properties.UTF8
	if !utf8.Valid(file) {
		encoding = properties.ISO_8859_1
	}
	loader := properties.Loader{Encoding: encoding, DisableExpansion: true}
	// Convert the line ends first: the library does not continue a line that ends with a backslash
	// and CR LF.
	return loader.LoadBytes(bytes.ReplaceAll(file, []byte("\r\n"), []byte("\n")))
}

// uncleanElection is the topic key for elections that lose records, and the broker key for its
// default.
const uncleanElection = "unclean.leader.election.enable"

// properties reads Kafka's server.properties. Unknown names are ignored, as Kafka does, and
// reported.
func (l *loading) properties(fileName string, file []byte) error {
	p, err := ParseProperties(file)
	if err != nil {
		return fmt.Errorf("%s: %w", fileName, err)
	}
	lines := propertyLines(file)
	for _, name := range p.Keys() {
		value, _ := p.Get(name)
		l.property(name, value, placeOf(fileName, lines[name]))
	}
	return nil
}

// property adds a line of server.properties, or a variable that stands for one.
func (l *loading) property(name, value, place string) {
	trimmed := strings.TrimSpace(value)
	quoted := len(trimmed) > 1 && strings.ContainsRune(`"'`, rune(trimmed[0])) && trimmed[0] == trimmed[len(trimmed)-1]
	unknown := brokerIndex[name] == nil && !strings.HasPrefix(name, listenerPrefix) && !(isOldAddress(name) && isVariable(place))
	if quoted && !(unknown && isVariable(place)) { // an environment list in a compose file leaves the quotes in the value
		l.errs = append(l.errs, fmt.Errorf("%s: %s: remove the quotes: they are part of the value", place, name))
		return
	}
	if unknown {
		why := unknownName
		if because, ok := refusedBecause(name, refusedBrokerKeys); ok {
			why = because
		} else if meant := misspelled(name, brokerIndex); meant != "" {
			why = fmt.Sprintf("no such key, did you mean %s?", meant)
		}
		if name == zookeeper && isVariable(place) {
			why += "; without cluster.voters or cluster.join the node runs alone"
		}
		l.ignored = append(l.ignored, Ignored{Name: name, Place: place, Why: why})
		if name != zookeeper {
			return
		}
	}
	// Old Kafka releases and managed clusters default to true, so the value may have been copied
	// from one of them.
	if name == uncleanElection && strings.EqualFold(strings.TrimSpace(value), "true") {
		l.ignored = append(l.ignored, Ignored{Name: name, Place: place, Why: "such an election must be requested: chronik cluster elect --unclean"})
		return
	}
	l.settings[name] = Setting{Value: value, Place: place}
}

// propertyLines returns the last line that sets each key. Keys with escapes are not found.
func propertyLines(file []byte) map[string]int {
	lines := map[string]int{}
	number := 0
	for line := range bytes.Lines(file) {
		number++
		if name := strings.TrimLeft(string(line), " \t\f"); name != "" && !strings.ContainsRune("#!", rune(name[0])) {
			if i := strings.IndexAny(name, "=: \t\r\n"); i >= 0 {
				lines[name[:i]] = number
			}
		}
	}
	return lines
}
