import ApusWebServer
import Foundation
import HTTPTypes

/// One API operation: its method, path, required scope, handler and OpenAPI description.
struct Route: Sendable {
    let method: HTTPRequest.Method
    /// The canonical path, with at most one `{parameter}`, which must be a whole segment.
    let path: String
    /// Other paths that lead to the same handler.
    var aliases: [String] = []
    /// The scope that a token needs. This property has no default, so that every route must choose a scope.
    let scope: Scope
    var patternCheck = PatternCheck.reject
    /// The path that replaces this route, or nil if the route is not deprecated. A deprecated route keeps working and
    /// stays in the OpenAPI document, because generated clients depend on its operation ID.
    var replacedBy: String?
    let operation: Operation
    let handler: @Sendable (API, APIRequest) async throws -> Response
}

/// The routes at one path, one per HTTP method.
struct Endpoint: Sendable {
    fileprivate var routes: [Route] = []

    subscript(method: HTTPRequest.Method) -> Route? { routes.first { $0.method == method } }

    /// The value of the `Allow` header.
    var allow: String {
        var methods = routes.map(\.method.rawValue)
        if methods.contains("GET") { methods.append("HEAD") }
        return (methods + ["OPTIONS"]).indexSorted().joined(separator: ", ")
    }
}

/// Maps request paths to endpoints. A trailing slash is ignored.
struct RouteTable: Sendable {
    private var exact: [String: Endpoint] = [:]  // Bound: one entry per route path or alias.
    /// The paths that have a parameter, each split into the text before and after that parameter.
    private var parameterizedPaths: [(prefix: String, suffix: String, endpoint: Endpoint)] = []

    init(_ routes: [Route]) {
        for route in routes {
            for path in [route.path] + route.aliases { add(route, at: path) }
        }
    }

    private mutating func add(_ route: Route, at path: String) {
        guard let open = path.firstIndex(of: "{"), let close = path.firstIndex(of: "}") else {
            exact[path, default: Endpoint()].routes.append(route)
            return
        }
        let (prefix, suffix) = (String(path[..<open]), String(path[path.index(after: close)...]))
        if let index = parameterizedPaths.firstIndex(where: { $0.prefix == prefix && $0.suffix == suffix }) {
            parameterizedPaths[index].endpoint.routes.append(route)
        } else {
            parameterizedPaths.append((prefix, suffix, Endpoint(routes: [route])))
        }
    }

    func findEndpoint(for path: String) -> (Endpoint, parameter: String)? {
        if let found = matchPath(path) { return found }
        return path.utf8.count > 1 && path.hasSuffix("/") ? matchPath(String(path.dropLast())) : nil
    }

    private func matchPath(_ path: String) -> (Endpoint, parameter: String)? {
        if let endpoint = exact[path] { return (endpoint, "") }
        for (prefix, suffix, endpoint) in parameterizedPaths where path.hasPrefix(prefix) && path.hasSuffix(suffix) {
            let parameter = path.dropFirst(prefix.count).dropLast(suffix.count)
            if !parameter.isEmpty, !parameter.utf8.contains(UInt8(ascii: "/")) {
                return (endpoint, parameter.removingPercentEncoding ?? String(parameter))
            }
        }
        return nil
    }
}
