package restproxy

import (
	"errors"
	"fmt"
	"net/http"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/schemas"
	"chronik/internal/node/producer"
)

// code is an error code of Confluent's proxy. Its first three digits are the HTTP status.
type code int

const (
	badRequest         code = 400
	notFound           code = 404
	requestTimeout     code = 408
	tooLarge           code = 413
	unsupportedMedia   code = 415
	unprocessable      code = 422
	kafkaBadRequest    code = 40002
	unauthenticated    code = 40101
	unauthorized       code = 40301
	topicNotFound      code = 40401
	partitionNotFound  code = 40402
	keySchemaMissing   code = 42201
	valueSchemaMissing code = 42202
	conversionFailed   code = 42203
	invalidSchema      code = 42205
	invalidPayload     code = 42206
	serializationError code = 42207
	tooManyRequests    code = 42901
	kafkaError         code = 50002
	kafkaRetriable     code = 50003
)

func (c code) with(format string, args ...any) *Error {
	return &Error{Code: c, Message: fmt.Sprintf(format, args...)}
}

// Error is the body of a response that reports an error.
type Error struct {
	Code    code   `json:"error_code"`
	Message string `json:"message"`
}

func (e *Error) Error() string { return e.Message }

// Refusal returns the body for a request that the server has refused with a status.
func Refusal(status int, message string) *Error {
	switch status {
	case http.StatusUnauthorized:
		return &Error{unauthenticated, message}
	case http.StatusForbidden:
		return &Error{unauthorized, message}
	}
	return &Error{code(status), message}
}

// errorOf returns the response to any error.
func errorOf(c Client, err error) *Error {
	if own, ok := errors.AsType[*Error](err); ok {
		return own
	}
	if status, ok := c.Refused(err); ok {
		return Refusal(status, err.Error())
	}
	if registry, ok := errors.AsType[*schemas.Error](err); ok {
		switch {
		case registry.Code == schemas.InvalidSchema:
			return invalidSchema.with("%v", err)
		case registry.Code.Status() >= 500:
			return kafkaRetriable.with("%v", err)
		}
		return serializationError.with("%v", err)
	}
	if _, ok := errors.AsType[*kafka.Error](err); !ok {
		return badRequest.with("the request failed: %v", err)
	}
	_, noPartition := errors.AsType[*producer.PartitionError](err)
	result := kafkaError
	switch {
	case noPartition:
		result = partitionNotFound
	case errors.Is(err, kafka.ErrUnknownTopicOrPartition):
		result = topicNotFound
	case errors.Is(err, kafka.ErrTopicAuthorizationFailed):
		result = unauthorized
	case errors.Is(err, kafka.ErrThrottlingQuotaExceeded):
		result = tooManyRequests
	case errors.Is(err, kafka.ErrInvalidTopic), errors.Is(err, kafka.ErrPolicyViolation):
		result = kafkaBadRequest
	case producer.Retriable(err):
		result = kafkaRetriable
	}
	return &Error{result, *kafka.Message(err)}
}

// failure returns the error of a record; nil if the record was written.
func failure(c Client, r producer.Result) *Error {
	switch {
	case r.Err == nil:
		return nil
	case r.Unknown: // only this code tells the client that the record may have been written
		return &Error{kafkaRetriable, *kafka.Message(r.Err)}
	}
	return errorOf(c, r.Err)
}

func fail(w http.ResponseWriter, contentType string, c Client, err error) {
	e := errorOf(c, err)
	reply(w, contentType, schemas.Code(e.Code).Status(), e)
}
