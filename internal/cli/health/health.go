package health

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/config"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cli/process"
	"chronik/internal/node/http/api"
)

// defaultPort is the port of an address without one.
const defaultPort = "6092"

const help = `Run a liveness or readiness check against one node, print the result, and exit
with 0 if it passes or 1 if not. A node counts as alive as soon as it starts,
even during log recovery. To list the cluster's problems, run
'chronik cluster status'.

ADDRESS is the node's HTTP address: [https://]host[:port]. It defaults to the
http setting from the environment or the configuration file, which is
` + input.PackageFile + ` unless you name another. The command sends no
credentials and does not verify the node's certificate.`

// Command returns `chronik health`.
func Command() *cobra.Command {
	var ready, inSync, applied bool
	var timeout time.Duration
	var wait connect.Wait
	cmd := &cobra.Command{
		Use:   "health [ADDRESS]",
		Short: "Check whether a node is alive or ready",
		Long:  help,
		Example: `  chronik health
  chronik health --ready https://10.0.0.1:6092
  chronik health --in-sync --config node-1.toml`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if timeout <= 0 {
				return exit.Usagef("--timeout %v: want a positive duration, such as 3s", timeout)
			}
			if len(args) > 0 {
				input.NoEffect(cmd, "with an address", "config")
			}
			base, from, err := address(cmd, args)
			if err != nil {
				return err
			}
			route, also := "/healthz", url.Values{}
			if inSync {
				also.Set("replicas", "in-sync")
			}
			if applied {
				also.Set("file", "applied")
			}
			if len(also) > 0 {
				route = "/readyz?" + also.Encode()
			} else if ready {
				route = "/readyz"
			}
			var answer string
			err = wait.Until(cmd, func() (err error) {
				ctx, cancel := context.WithTimeout(cmd.Context(), timeout)
				defer cancel()
				if answer, err = ask(ctx, base+route, from); err != nil {
					return err
				}
				if route == "/healthz" { // people take "healthy" for a verdict on the cluster
					defer output.Advise(cmd, "the node is alive; 'chronik cluster status' lists the cluster's problems")
				}
				return output.Println(cmd, answer)
			})
			reportCheck(cmd, base+route, answer, err)
			return err
		},
	}
	wait.AddFlags(cmd, "the check passes")
	cmd.Flags().BoolVar(&ready, "ready", false, "require that the node serves Kafka clients")
	cmd.Flags().BoolVar(&inSync, "in-sync", false, "like --ready, and the node's replicas must have caught up since it started")
	cmd.Flags().BoolVar(&applied, "applied", false, "like --ready, and the node must have applied apply.file since it started")
	cmd.Flags().DurationVar(&timeout, "timeout", 4*time.Second, "timeout for the response")
	cmd.Flags().String("config", "", "read the address from configuration `FILE` (environment: "+config.EnvConfig+")")
	return output.AddReport(cmd)
}

func reportCheck(cmd *cobra.Command, target, answer string, err error) {
	if err != nil {
		answer = err.Error()
	}
	output.Report(cmd, "url", target)
	output.Report(cmd, "passed", err == nil)
	output.Report(cmd, "answer", answer)
}

// address returns the URL of the node, without a path, and where it is from.
func address(cmd *cobra.Command, args []string) (base, from string, _ error) {
	from = "from the argument"
	if len(args) == 0 {
		src, err := input.ConfigSources(cmd)
		if err != nil {
			return "", "", err
		}
		if !cmd.Flags().Changed("config") {
			src = input.WithNodeFlags(src)
		}
		if src, err = input.OrPackageFile(cmd.Context(), src); err != nil {
			output.Note(cmd, "%v", err) // the node may have the default address
		}
		addr, place := config.HTTPAddress(src)
		args, from = []string{addr}, "from the setting http ("+place+")"
		if args[0] == "none" || args[0] == "" {
			return "", "", errors.New("the node has no HTTP listener to ask (http=none); set http=127.0.0.1:6092 for one that only its own host reaches")
		}
	}
	scheme := "http://"
	addr, secure := strings.CutPrefix(strings.TrimPrefix(strings.TrimSuffix(args[0], "/"), scheme), "https://")
	if secure {
		scheme = "https://"
	}
	if _, err := strconv.Atoi(addr); err == nil {
		addr = ":" + addr
	} else if !strings.Contains(addr, ":") || strings.HasSuffix(addr, "]") {
		addr += ":" + defaultPort
	}
	host, port, err := config.SplitHostPort(addr)
	if err != nil {
		return "", "", exit.Usage(err)
	}
	if host == "" || net.ParseIP(host).IsUnspecified() { // such a listener accepts both IP versions
		host = "127.0.0.1"
	}
	return scheme + net.JoinHostPort(host, strconv.Itoa(int(port))), from, nil
}

// ask returns the first line of a successful answer.
func ask(ctx context.Context, target, from string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return "", exit.Usage(err)
	}
	// Skip certificate verification, as Kubernetes probes do: the certificate is for the node's
	// name, not for loopback. The transport uses no proxy and follows no redirects.
	sandbox, _ := process.SandboxOf(ctx)
	transport := &http.Transport{DialContext: sandbox.Dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	response, err := transport.RoundTrip(request)
	if err != nil {
		err = connect.At(request.URL.Host, connect.Unreached(from, err))
		return "", fmt.Errorf("no answer from %s: %w; if the node has another HTTP address, pass it as the argument", origin(request.URL), err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, 4096))
	if err != nil {
		return "", fmt.Errorf("read the answer from %s: %w", origin(request.URL), err)
	}
	line, _, _ := strings.Cut(string(body), "\n")
	if line = strings.TrimSpace(line); strings.ContainsFunc(line, func(r rune) bool { return !strconv.IsPrint(r) }) {
		line = strconv.Quote(line)
	}
	if response.StatusCode == http.StatusBadRequest && strings.Contains(line, "HTTPS") {
		line += " Pass the address https://" + request.URL.Host
	}
	if status := response.StatusCode; status != http.StatusOK {
		return "", &api.StatusError{Status: status, Text: fmt.Sprintf("%s: status %d: %s", target, status, line)}
	}
	return line, nil
}

func origin(u *url.URL) string { return u.Scheme + "://" + u.Host }
