extension Route {
    /// A group of related routes: a tag in the OpenAPI document and a heading in `/docs`. The cases are in display order.
    enum Section: String, CaseIterable, Sendable {
        case tasks = "Tasks"
        case deadLetters = "Dead letters"
        case queues = "Queues"
        case schedules = "Schedules"
        case workflows = "Workflows"
        case signalsAndFiles = "Signals and files"
        case pubSub = "Pub/sub"
        case workers = "Workers"
        case taskTypes = "Task types"
        case apps = "Apps"
        case monitoring = "Monitoring"
        case health = "Health checks"
        case cluster = "Cluster"
        case security = "Security"
        case backup = "Backup and restore"
        case documentation = "Documentation and dashboard"

        var summary: String {
            switch self {
            case .tasks: "Submit, inspect, change and cancel tasks."
            case .deadLetters: "Inspect, retry and purge tasks that failed permanently."
            case .queues: "Read queue statistics, and set limits and defaults for each queue."
            case .schedules: "Submit tasks on a cron expression or at a fixed interval."
            case .workflows: "Run tasks that depend on each other."
            case .signalsAndFiles: "Send signals to waiting tasks, and store files for tasks to use."
            case .pubSub: "Publish messages to topics, and run a task for each matching subscription."
            case .workers: "Lease tasks, report their results, and list the connected workers."
            case .taskTypes: "List task types, and set endpoints, concurrency limits and circuit breakers."
            case .apps: "Apply the task types, queues and schedules that an application declares in code."
            case .monitoring: "Read alerts, error groups, metrics, history, the task archive and the event stream."
            case .health: "Check whether a node is live and ready."
            case .cluster: "Inspect the cluster, drain or remove nodes, and recover from the loss of a quorum."
            case .security: "Manage API tokens and the cluster key."
            case .backup: "Export and import tasks and settings."
            case .documentation: "Get this reference and the dashboard's files."
            }
        }
    }

    var section: Section {
        if let replacedBy { return Self.section(ofPath: replacedBy) }
        return Self.section(ofPath: path)
    }

    private static func section(ofPath path: String) -> Section {
        let segments = path.split(separator: "/").drop { $0 == "api" }
        if segments.starts(with: ["cluster", "key"]) { return .security }
        switch segments.first ?? "" {
        case "results", "tasks": return .tasks
        case "dead-letters": return .deadLetters
        case "queues": return .queues
        case "schedules": return .schedules
        case "workflows": return .workflows
        case "signals", "files": return .signalsAndFiles
        case "topics", "subscriptions": return .pubSub
        case "leases", "workers": return .workers
        case "task-types": return .taskTypes
        case "apps": return .apps
        case "alerts", "troubles", "errors", "metrics", "scaling", "history", "archive", "events": return .monitoring
        case "health", "livez", "readyz": return .health
        case "cluster", "nodes": return .cluster
        case "tokens", "access", "whoami": return .security
        case "export", "import": return .backup
        default: return .documentation
        }
    }
}
