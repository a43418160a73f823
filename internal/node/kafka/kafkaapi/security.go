package kafkaapi

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
)

// saslHandshake (key 17) returns no mechanisms. Clients show the empty list with the error.
func (h *Handlers) saslHandshake(context.Context, *Request) Reply {
	resp := kmsg.NewPtrSASLHandshakeResponse()
	resp.ErrorCode = kafka.ErrIllegalSASLState.Code
	return ready(resp)
}

var errNoAuthentication = kafka.ErrIllegalSASLState.With("this listener has no SASL: connect without it, or to a sasl:// listener")

func (h *Handlers) saslAuthenticate(context.Context, *Request) Reply {
	resp := kmsg.NewPtrSASLAuthenticateResponse()
	resp.ErrorCode, resp.ErrorMessage = errNoAuthentication.Code, kafka.Message(errNoAuthentication)
	return ready(resp)
}
