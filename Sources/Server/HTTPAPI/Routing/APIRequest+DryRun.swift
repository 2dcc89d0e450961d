import HTTPTypes

/// The `dry_run` query parameter, which makes a route report a change without applying it.
extension APIRequest {
    /// Returns whether the request has `dry_run=true` and the route supports that parameter.
    func isDryRun(of route: Route) -> Bool { dryRunArguments.contains("dry_run=true") && route.supportsDryRun }

    /// Throws if the request has `dry_run` and its route has no dry run. Many routes ignore unknown query parameters,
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
