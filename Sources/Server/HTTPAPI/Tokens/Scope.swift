import ApusViews

/// The permission that a route requires.
enum Scope: String, CaseIterable, Sendable {
    /// Everybody, also without a token.
    case none
    /// Every token.
    case any
    case submit
    case work
    case watch
    case read
    case admin
    /// What became of one task: for who submits, for who reads, and for workers, who need the results of its parents.
    case task
    /// Files: for who submits, and for workers, whose tasks make some.
    case contribute

    /// A token needs one of these.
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

    /// As a sentence has it.
    var text: String { grantingScopes.names.joined(separator: " or ") }
}

/// How a route keeps a token within its patterns for queues and types.
enum PatternCheck: Sendable {
    /// Such a token is refused. So it is with every route that says nothing else, but for those that tell only numbers.
    case reject
    /// The path names a task, which has to be within them.
    case task
    /// The path names a lease, whose task has to be within them.
    case lease
    /// The query has to name a queue and a type within them.
    case filter
    /// The route looks for itself.
    case inHandler
}
