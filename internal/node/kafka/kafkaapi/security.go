package kafkaapi

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
)

// saslHandshake (key 17) returns no mechanisms. Clients show the empty list with the error.
func (h *Handlers) saslHandshake(_ context.Context, _ *Request, _ *kmsg.SASLHandshakeRequest, resp *kmsg.SASLHandshakeResponse) {
	resp.ErrorCode = kafka.ErrIllegalSASLState.Code
}

var errNoAuthentication = kafka.ErrIllegalSASLState.With("this listener has no SASL: connect without it, or to a sasl:// listener")

func (h *Handlers) saslAuthenticate(_ context.Context, _ *Request, _ *kmsg.SASLAuthenticateRequest, resp *kmsg.SASLAuthenticateResponse) {
	resp.ErrorCode, resp.ErrorMessage = errNoAuthentication.Code, kafka.Message(errNoAuthentication)
}
