//go:build integration

package health

import (
	"bufio"
	"fmt"
	"io"
	"net/http/httptest"
	"strings"
	"testing"

	"chronik/internal/testing/clitest"
)

func TestLivenessTellsPeopleWhereProblemsAre(t *testing.T) {
	node := httptest.NewServer(echo)
	defer node.Close()
	for flags, want := range map[string]bool{"": true, "--ready": false} {
		program, person := clitest.Terminal(t)
		cmd := Command()
		cmd.SetArgs(append(strings.Fields(flags), "--timeout", "1m", node.URL))
		cmd.SetOut(io.Discard)
		cmd.SetErr(program)
		if err := cmd.ExecuteContext(t.Context()); err != nil {
			t.Fatal(err)
		}
		_, _ = fmt.Fprintln(program, "end") // so that there is a line to read
		line, err := bufio.NewReader(person).ReadString('\n')
		if err != nil || strings.Contains(line, "chronik cluster status") != want {
			t.Errorf("%q: %q, %v", flags, line, err)
		}
	}
}
