import ApusViews

/// The permission that a route requires.
enum Scope: String, CaseIterable, Sendable {
    /// The route is public and needs no token.
    case none
    /// The route accepts a token with any scope.
    case any
    case submit
    case work
    case watch
    case read
    case admin
    /// The route reads a single task. Submitters and readers may use it, and so may workers, which need the results of
    /// a task's parents.
    case task
    /// The route uploads files. Submitters may use it, and so may workers, whose tasks produce files.
    case contribute

    /// The token scopes that grant this permission. A token needs any one of them.
    var grantingScopes: TokenScopes {
        switch self {
        case .none, .any: .all
        case .submit: .submit
        case .work: .work
        case .watch: .watch
        case .read: .read
        case .admin: .admin
        case .task: [.submit, .work, .read]
        case .contribute: [.submit, .work]
        }
    }

    /// The granting scopes as a phrase for messages, such as "submit or work".
    var text: String { grantingScopes.names.joined(separator: " or ") }
}

/// How a route enforces a token's queue and task type patterns.
enum PatternCheck: Sendable {
    /// Restricted tokens are rejected. This is the default, but routes with the `watch` or `any` scope are exempt,
    /// because they return only statistics.
    case reject
    /// The task in the path must be within the token's patterns.
    case task
    /// The task of the lease in the path must be within the token's patterns.
    case lease
    /// The query must filter by a queue and task type within the token's patterns.
    case filter
    /// The route's handler checks the patterns itself.
    case inHandler
}
