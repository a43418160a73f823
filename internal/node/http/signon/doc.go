// Package signon is the console's client of an OpenID Connect provider: the authorization code flow
// of OpenID Connect Core 1.0, with PKCE (RFC 7636).
//
// [Provider.Begin] returns where to send the browser, and the secrets of that [Attempt]. The
// browser keeps them in a sealed cookie, so any node can call [Provider.Finish]. The result is a
// token, which becomes the evidence of a session. Package auth verifies it on each request, with
// the code that serves the Kafka port.
//
// There are no refresh tokens: providers accept each only once, which nodes without shared sessions
// cannot ensure. When the token expires, the console sends the browser through the provider again.
//
// A Provider makes no request before the first login. Start reading at provider.go.
package signon
