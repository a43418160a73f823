package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

// stage is a stage that is based on scratch, directly or through others.
type stage struct {
	copies []copied
	config config
}

// copied is a directory of an earlier stage that is copied to the root.
type copied struct {
	from     string
	uid, gid int
}

// config adds Docker's health check, which OCI does not define.
type config struct {
	oci.ImageConfig
	Healthcheck *healthcheck `json:",omitempty"`
}

type healthcheck struct {
	Test                       []string
	Interval, Timeout          time.Duration
	StartPeriod, StartInterval time.Duration
	Retries                    int
}

// parseStage parses the stage with a name, after those that it is based on, down to scratch. It
// knows the forms of instructions that chronik's Dockerfile uses, and refuses others.
func parseStage(dockerfile, name string) (*stage, error) {
	if name == "scratch" {
		s := &stage{}
		s.config.Volumes, s.config.ExposedPorts = map[string]struct{}{}, map[string]struct{}{}
		return s, nil
	}
	from := regexp.MustCompile(`(?m)^FROM (\S+) AS ` + regexp.QuoteMeta(name) + `$`).FindStringSubmatchIndex(dockerfile)
	if from == nil {
		return nil, fmt.Errorf("no stage %s is based on scratch", name)
	}
	s, err := parseStage(dockerfile[:from[0]], dockerfile[from[2]:from[3]])
	if err != nil {
		return nil, err
	}
	text, _, _ := strings.Cut(dockerfile[from[1]:], "\nFROM ")
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		if err := s.add(line); err != nil {
			return nil, fmt.Errorf("%s: %w", line, err)
		}
	}
	return s, nil
}

var errUnsupported = errors.New("not supported without Docker; see tools/image")

func (s *stage) add(line string) error {
	instruction, rest, _ := strings.Cut(line, " ")
	switch instruction {
	case "ENTRYPOINT":
		return json.Unmarshal([]byte(rest), &s.config.Entrypoint)
	case "CMD":
		return json.Unmarshal([]byte(rest), &s.config.Cmd)
	case "HEALTHCHECK":
		return s.addHealthcheck(rest)
	}
	if strings.ContainsAny(rest, `"'$\[`) {
		return errUnsupported
	}
	words := strings.Fields(rest)
	switch instruction {
	case "COPY":
		return s.addCopy(words)
	case "ENV":
		for _, variable := range words {
			s.setVariable(variable)
		}
	case "WORKDIR":
		s.config.WorkingDir = rest
	case "USER":
		s.config.User = rest
	case "VOLUME":
		for _, dir := range words {
			s.config.Volumes[dir] = struct{}{}
		}
	case "EXPOSE":
		for _, port := range words {
			s.config.ExposedPorts[port+"/tcp"] = struct{}{}
		}
	default:
		return errUnsupported
	}
	return nil
}

// setVariable adds NAME=VALUE to the environment, in place of an earlier value.
func (s *stage) setVariable(variable string) {
	name, _, _ := strings.Cut(variable, "=")
	s.config.Env = slices.DeleteFunc(s.config.Env, func(v string) bool { return strings.HasPrefix(v, name+"=") })
	s.config.Env = append(s.config.Env, variable)
}

// addCopy parses --from=STAGE [--chown=UID:GID] DIRECTORY /.
func (s *stage) addCopy(words []string) error {
	if len(words) < 3 || len(words) > 4 || !strings.HasPrefix(words[0], "--from=") || words[len(words)-1] != "/" {
		return errUnsupported
	}
	c := copied{from: words[len(words)-2]}
	if len(words) == 4 {
		if _, err := fmt.Sscanf(words[1], "--chown=%d:%d", &c.uid, &c.gid); err != nil {
			return err
		}
	}
	s.copies = append(s.copies, c)
	return nil
}

func (s *stage) addHealthcheck(text string) error {
	options, command, _ := strings.Cut(text, "CMD ")
	h := &healthcheck{}
	if err := json.Unmarshal([]byte(command), &h.Test); err != nil {
		return err
	}
	h.Test = append([]string{"CMD"}, h.Test...)
	fields := map[string]*time.Duration{"--interval": &h.Interval, "--timeout": &h.Timeout, "--start-period": &h.StartPeriod}
	for option := range strings.FieldsSeq(options) {
		if _, err := fmt.Sscanf(option, "--retries=%d", &h.Retries); err == nil {
			continue
		}
		name, value, _ := strings.Cut(option, "=")
		d, err := time.ParseDuration(value)
		if err != nil || fields[name] == nil {
			return errUnsupported
		}
		*fields[name] = d
	}
	h.StartInterval = h.Interval // Docker 27 would wait 5 s; engines before version 25 ignore the field
	s.config.Healthcheck = h
	return nil
}
