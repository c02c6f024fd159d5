//! The conformance features that a GatewayClass lists.

const STANDARD: &str = "BackendTLSPolicy BackendTLSPolicySANValidation GRPCRoute GRPCRouteNamedRouteRule Gateway \
    GatewayAddressEmpty GatewayBackendClientCertificate GatewayFrontendClientCertificateValidation \
    GatewayFrontendClientCertificateValidationInsecureFallback GatewayHTTPListenerIsolation \
    GatewayHTTPSListenerDetectMisdirectedRequests GatewayPort8080 GatewayStaticAddresses \
    HTTPRoute HTTPRoute303RedirectStatusCode HTTPRoute307RedirectStatusCode HTTPRoute308RedirectStatusCode \
    HTTPRouteBackendProtocolH2C HTTPRouteBackendProtocolWebSocket HTTPRouteBackendRequestHeaderModification \
    HTTPRouteBackendTimeout HTTPRouteCORS HTTPRouteDestinationPortMatching HTTPRouteHostRewrite \
    HTTPRouteMethodMatching HTTPRouteNamedRouteRule HTTPRouteParentRefPort HTTPRoutePathRedirect HTTPRoutePathRewrite \
    HTTPRoutePortRedirect HTTPRouteQueryParamMatching HTTPRouteRequestMirror HTTPRouteRequestMultipleMirrors \
    HTTPRouteRequestPercentageMirror HTTPRouteRequestTimeout HTTPRouteResponseHeaderModification \
    HTTPRouteSchemeRedirect ListenerSet ReferenceGrant TLSRoute TLSRouteModeMixed TLSRouteModeTerminate";

/// These need a field that the standard channel's HTTPRoute lacks.
const EXPERIMENTAL: [&str; 3] = ["HTTPRouteRetry", "HTTPRouteRetryBackendTimeout", "HTTPRouteRetryConnectionError"];

/// In alphabetical order, as the API requires.
pub fn supported(is_experimental: bool) -> Vec<&'static str> {
    let mut all: Vec<_> = STANDARD.split(' ').chain(EXPERIMENTAL.into_iter().filter(|_| is_experimental)).collect();
    all.sort_unstable();
    all
}
