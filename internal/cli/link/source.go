package link

import (
	"errors"
	"math"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/base/config"
	"chronik/internal/base/login"
	"chronik/internal/base/units"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

// sourceFlags say how the nodes log in at the source.
type sourceFlags struct {
	file    string
	onNodes bool
}

func addSourceFlags(cmd *cobra.Command) *sourceFlags {
	s := &sourceFlags{}
	cmd.Flags().StringVar(&s.file, "source-config", "",
		"log in at the source with the Kafka client properties in this `FILE`, which the nodes receive with the truststore and the keystore that it names")
	cmd.Flags().BoolVar(&s.onNodes, "node-config", false,
		"log in with links/NAME.properties in each node's data directory, which may name the node's files and use its AWS credentials")
	cmd.MarkFlagsMutuallyExclusive("source-config", "node-config")
	return s
}

// login returns nil if no flag was given.
func (s *sourceFlags) login(cmd *cobra.Command) (*api.LinkLogin, error) {
	if s.onNodes {
		return &api.LinkLogin{OnNodes: true}, nil
	}
	if s.file == "" {
		return nil, nil
	}
	text, err := os.ReadFile(s.file)
	if err != nil {
		return nil, exit.Usagef("--source-config: %v", err)
	}
	p, err := login.Read(text)
	if err == nil {
		err = p.CheckProtocol()
	}
	if err == nil {
		p, err = login.Inline(p, os.ReadFile)
	}
	var settings *login.Settings
	if err == nil {
		settings, err = login.Parse(p)
	}
	if err != nil {
		return nil, exit.Usagef("--source-config %s: %v", s.file, err)
	}
	for _, name := range settings.Ignored {
		delete(p, name)
	}
	if len(settings.Ignored) > 0 {
		output.Note(cmd, "--source-config %s: ignored: %s", s.file, strings.Join(settings.Ignored, ", "))
	}
	return &api.LinkLogin{Properties: p}, nil
}

// checkAddresses does not quote an address, which may contain a password.
func checkAddresses(addresses []string) error {
	for _, address := range addresses {
		if host, _, err := config.SplitHostPort(address); err != nil || host == "" || strings.ContainsAny(address, "/@") {
			return exit.Usagef("an address of the source is not HOST:PORT, such as kafka:9092; for TLS or SASL, give --source-config")
		}
	}
	return nil
}

// trim removes the blanks that follow the commas of lists.
func trim(lists ...[]string) {
	for _, list := range lists {
		for i := range list {
			list[i] = strings.TrimSpace(list[i])
		}
	}
}

// rate is a flag with a number of bytes per second.
type rate int64

func (r *rate) Type() string { return "RATE" }

func (r *rate) String() string { return strconv.FormatInt(int64(*r), 10) }

func (r *rate) Set(text string) error {
	plain, err := units.BytesPerSecond.Plain(strings.TrimSuffix(text, "/s"))
	n, notNumber := strconv.ParseFloat(plain, 64)
	if err != nil || notNumber != nil || !(n == 0 || n >= 1 && n < math.MaxInt64) {
		return errors.New("want bytes per second, such as 100MB or 1GiB, or 0 for no limit")
	}
	*r = rate(n)
	return nil
}
