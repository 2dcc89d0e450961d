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
    /// The route reads a single task. Tokens with the `submit`, `read` or `work` scope may use it; workers need it to
    /// read the results of a task's dependencies.
    case task
    /// The route uploads files. Tokens with the `submit` or `work` scope may use it; workers need it because tasks can
    /// produce files.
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
    /// Tokens that are restricted to certain queues or task types are rejected. This is the default. Routes with the
    /// `watch` or `any` scope are exempt, because they return only statistics.
    case reject
    /// The token must allow the queue and type of the task named in the URL path.
    case task
    /// The token must allow the queue and type of the task whose lease is named in the URL path.
    case lease
    /// The query must filter by a queue and task type that the token allows.
    case filter
    /// The route's handler enforces the token's queue and task type restrictions itself.
    case inHandler
}
