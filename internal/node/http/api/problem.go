package api

// Problem is the body of every response of /v1 that reports an error.
type Problem struct {
	Error string `json:"error"`
	// Code is the name of Kafka's error code; only in responses to changes.
	Code string `json:"code,omitempty"`
	// Field is the field of the request's body, or the parameter, that was refused; absent if the
	// error concerns no single field.
	Field string `json:"field,omitempty"`
}
