package config

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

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
	Host     Host              // without it, KAFKA_* variables are not read
}

// Host gives [Load] access to the machine or container.
type Host interface {
	// Name returns the host name.
	Name() string
	// ReadFile returns a text file that a variable names, or that Kafka's images look for.
	ReadFile(name string) ([]byte, error)
	// Volume returns the data directory in the image: the image's own, one of logDirs, or a
	// directory that other images use.
	Volume(own string, logDirs []string) string
	// PredatesVariables reports whether a release that did not read KAFKA_* variables has created
	// the data directory.
	PredatesVariables(dir string) bool
}

// loading collects settings and errors from the sources.
type loading struct {
	settings map[string]Setting
	image    map[string]Setting // the defaults of the container image
	ignored  []Ignored
	errs     []error
}

// Load returns the configuration given by the sources. Flags win over Set, Set over CHRONIK_*
// variables, these over KAFKA_* variables, these over the file, and the file over the defaults of
// the image. The error lists every unknown key and invalid value with its place and the nearest
// valid key. Settings without effect are in [Config.Ignored]. Durations and sizes may have units.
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

// HTTPAddress returns the value of the key http, whether or not the other keys are valid.
func HTTPAddress(src Sources) string {
	l := collect(src, forImages{})
	if s, ok := l.settings["http"]; ok {
		return strings.TrimSpace(s.Value)
	}
	return cmp.Or(l.image["http"].Value, brokerIndex["http"].Default)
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
	c.ignored = append(l.ignored, ignored...)
	return c, nil
}

// collect reads all sources, the weakest first. given has the variables and files that are meant
// for Kafka's images.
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
	for name, value := range src.Base { // after the file, which must not set a key twice
		if _, ok := l.settings[name]; !ok {
			l.add(name, value, "--secure")
		}
	}
	l.layer(func() { l.variables(given, src.Host) })
	l.layer(func() { l.environ(src.Environ) })
	l.layer(func() { l.arguments(src) })
	return l
}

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
			key, _, _ := strings.Cut(strings.Replace(s, ":", " ", 1), " ") // the rest may be a password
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

// hasUsers reports whether the value of a key, which may belong to a single listener, has passwords
// that take effect.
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

// unknownName is the reason why an unknown name has no effect.
const unknownName = "no such key"

// stray reports whether a variable is probably meant for another program: its name is neither known
// from Kafka nor a misspelled key.
func stray(name string) bool {
	_, refused := refusedBecause(name, refusedBrokerKeys)
	return !refused && topicIndex[name] == nil && misspelled(name, brokerIndex) == "" && decorated(name) == ""
}

// decorated returns the one-word key that name extends by a redundant word, such as data for
// data.dir. It returns "" if there is none.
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

// notAKey reports whether a variable with the prefix belongs to client commands, Kubernetes, the
// image or chronik's tests.
func notAKey(variable, value string) bool {
	name := strings.TrimPrefix(variable, EnvPrefix)
	switch name {
	case "BOOTSTRAP", "USER", "PASSWORD", "NEW_PASSWORD", "HTTP_TOKEN", "COMMAND_CONFIG", "PORT", "BIN", "SEEDS", "ORACLE", "REQUIRE_CLIENTS",
		"REGISTRY_AUTH", "SOURCE_AUTH":
		return true
	}
	return isServiceLink(variable, value) || strings.HasPrefix(name, "TEST_") || imageVariables[variable] != ""
}
