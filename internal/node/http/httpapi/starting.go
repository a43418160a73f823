package httpapi

import (
	"errors"
	"fmt"
	"net/http"

	"chronik/internal/base/kafka"
)

var errStarting = errors.New("the node is starting")

// starting returns why a node with open metadata does not serve yet. That can last: a node needs a
// controller to start.
func (c *Components) starting() error {
	if cause := c.noController(); cause != "" {
		return fmt.Errorf("%w; %s", errStarting, cause)
	}
	return fmt.Errorf("%w; if that lasts, its log says why", errStarting)
}

// noController returns what to do about a missing controller; "" if the node knows one.
func (c *Components) noController() string {
	if c.Metadata.Status().Leader >= 0 {
		return ""
	}
	voters, _ := quorum(c.Metadata.Image(), c.NodeID)
	return fmt.Sprintf("node %d reaches no controller: %d of the voters %v must be running and connected",
		c.NodeID, len(voters)/2+1, voters)
}

// explainTimeout adds to the timeout of a change what the node knows. It returns other errors as
// they are.
func (c *Components) explainTimeout(err error, dryRun bool) error {
	if err == nil || refusalOf(err).status != http.StatusGatewayTimeout {
		return err
	}
	refused := *refusalOf(err)
	if dryRun {
		refused = *refuse(refused.status, kafka.ErrRequestTimedOut.With("the dry run timed out, and changed nothing"))
	}
	if cause := c.noController(); cause != "" {
		refused.problem.Error += "; " + cause
	}
	return &refused
}
