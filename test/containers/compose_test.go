//go:build integration && linux

package containers

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"chronik/test/node"
)

// service has the parts of a compose service that matter to the broker.
type service struct {
	Image          string
	Environment    yaml.Node // a map or a list
	Ports, Volumes []string
}

// readCompose returns the services of a file that have chronik's image.
func readCompose(t *testing.T, file string) map[string]service {
	text, err := os.ReadFile(file)
	must(t, err)
	var compose struct{ Services map[string]service }
	must(t, yaml.Unmarshal(text, &compose))
	maps.DeleteFunc(compose.Services, func(_ string, s service) bool { return s.Image != "chronik" })
	return compose.Services
}

func (s service) spec(t *testing.T, name string) spec {
	c := spec{name: name, volumes: map[string]string{}}
	if s.Environment.Kind == yaml.SequenceNode {
		must(t, s.Environment.Decode(&c.env))
	} else {
		var values map[string]string
		must(t, s.Environment.Decode(&values))
		for name, value := range values {
			c.env = append(c.env, name+"="+value)
		}
	}
	for _, volume := range s.Volumes {
		source, point, _ := strings.Cut(volume, ":")
		c.volumes[point] = source
	}
	return c
}

// compose creates the network and ports of services. up starts their containers in the order of
// their names, and waits until they are healthy.
func compose(t *testing.T, img *image, services map[string]service) (p *project, up func() []*container) {
	names := slices.Sorted(maps.Keys(services))
	p = newProject(t, img, names...)
	for name, s := range services {
		for _, port := range s.Ports {
			from, to, _ := strings.Cut(strings.TrimPrefix(port, "127.0.0.1:"), ":")
			p.publish(from, name, to)
		}
	}
	return p, func() (all []*container) {
		for _, name := range names {
			all = append(all, p.start(services[name].spec(t, name)))
		}
		for _, c := range all {
			p.awaitHealthy(c)
		}
		return all
	}
}

// composeFiles are the files, with the bootstrap addresses of clients on the host and in another
// container. Those in testdata are in the styles of public files for Kafka's images.
var composeFiles = []struct {
	file, host, inside string
	login              []string // of the client on the host
	anonymous          bool     // the file has no volume
	ignored            string   // variables that the log names, once each
}{
	{file: "testdata/apache-single.yaml", host: "localhost:9092", inside: "events:19092", anonymous: true, ignored: "CLUSTER_ID KAFKA_LOG_DIRS KAFKA_TRANSACTION_STATE_LOG_MIN_ISR"},
	{file: "testdata/apache-cluster.yaml", host: "localhost:29092", inside: "east:19092", ignored: "CLUSTER_ID"},
	{file: "testdata/confluent-zookeeper.yaml", host: "localhost:9092", inside: "broker:29092", ignored: "KAFKA_ZOOKEEPER_CONNECT KAFKA_JMX_PORT"},
	{file: "testdata/wurstmeister.yaml", host: "localhost:19092", anonymous: true, ignored: "KAFKA_ZOOKEEPER_CONNECT KAFKA_CREATE_TOPICS"},
	{file: "testdata/bitnami-cluster.yaml", host: "localhost:9094", inside: "log-0:9092", ignored: "KAFKA_KRAFT_CLUSTER_ID"},
	{file: "testdata/bitnami-sasl.yaml", host: "localhost:9094", inside: "kafka:9092", ignored: "KAFKA_CONTROLLER_PASSWORD",
		login: []string{"CHRONIK_USER=shop", "CHRONIK_PASSWORD=second-secret"}},
	{file: "../../deploy/compose/single.yaml", host: "localhost:9092", inside: "kafka:19092"},
	{file: "../../deploy/compose/cluster.yaml", host: "localhost:9093", inside: "kafka-3:19092"},
}

// testCompose writes on the host, replaces all containers, and reads on the host and in a
// container.
func testCompose(t *testing.T, img *image) {
	for _, row := range composeFiles {
		t.Run(strings.TrimSuffix(filepath.Base(row.file), ".yaml"), func(t *testing.T) {
			p, up := compose(t, img, readCompose(t, row.file))
			all := up()
			onHost(t, row.login, "", "topic", "create", "orders", "--partitions", "3", "--replicas", fmt.Sprint(len(all)), "-b", row.host)
			onHost(t, row.login, "first\n", "produce", "orders", "-b", row.host)
			for name := range strings.FieldsSeq(row.ignored) {
				if n := strings.Count(all[0].output(), name); n != 1 {
					t.Errorf("the log names %s %d times", name, n)
				}
			}
			if strings.Contains(all[0].output(), "-secret") {
				t.Error("the log has a password")
			}
			if row.login != nil {
				refusesStrangers(t, row.host)
			}
			if !row.anonymous {
				for _, c := range all {
					c.kill()
				}
				up()
			}
			read := []string{"consume", "orders", "--from", "start", "--count", "1", "-b"}
			if out := onHost(t, row.login, "", append(read, row.host)...); !strings.Contains(out, "first\n") {
				t.Errorf("on the host: %q", out)
			}
			if row.inside == "" {
				return
			}
			client := p.start(spec{name: "client", command: append(read, row.inside)})
			if client.wait() != 0 || !strings.Contains(client.output(), "first\n") {
				t.Error("the client in a container has not read the record")
			}
			if strings.Contains(row.file, "deploy") {
				servesConsole(t)
			}
		})
	}
}

func servesConsole(t *testing.T) {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	for _, page := range []string{"/console/", "/v1/topics/orders"} {
		response, err := client.Get("http://localhost:6092" + page)
		must(t, err)
		if _ = response.Body.Close(); response.StatusCode != http.StatusOK {
			t.Errorf("%s: %s", page, response.Status)
		}
	}
}

func refusesStrangers(t *testing.T, addr string) {
	t.Helper()
	if out, err := run(t, node.Binary(t), nil, "x\n", "produce", "orders", "--timeout", "2s", "-b", addr); err == nil {
		t.Errorf("a client has written without a password: %s", out)
	}
}
