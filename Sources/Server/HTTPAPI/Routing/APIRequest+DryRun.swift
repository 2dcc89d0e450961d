import HTTPTypes

/// The `dry_run` query parameter, which asks a route to report a change without making it.
extension APIRequest {
    /// Returns whether the request has `dry_run=true` and the route supports that parameter.
    func isDryRun(of route: Route) -> Bool { dryRunArguments.contains("dry_run=true") && route.supportsDryRun }

    /// Throws if the request asks for a dry run of a change that has none. Many routes ignore unknown query parameters,
    /// and would make the change that the client only wanted to preview.
    func rejectUnsupportedDryRun(of route: Route) throws(Problem) {
        guard route.method != .get, dryRunArguments.contains(where: { $0.lowercased() != "dry_run=false" }),
            !route.supportsDryRun
        else { return }
        throw .invalid(
            at: "?dry_run", "is not supported by this route, so nothing was changed; remove it to make the change")
    }

    /// Every `dry_run=VALUE` or bare `dry_run` in the query.
    private var dryRunArguments: [Substring] {
        request.head.query?.split(separator: "&").filter { $0.prefix { $0 != "=" } == "dry_run" } ?? []
    }
}

extension Route {
    fileprivate var supportsDryRun: Bool { operation.parameters.contains { $0.name == "dry_run" } }
}
