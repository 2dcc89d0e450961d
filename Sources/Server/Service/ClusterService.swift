public import ApusPrimitives

/// The operations that a node offers to clients, grouped by feature and independent of the client protocol.
/// `NodeService` implements this protocol, and `HTTPAPI` calls it.
///
/// The requirements of every feature can be called from any thread. Every call has a deadline, and reports an error if
/// the cluster cannot respond in time.
///
/// Operations that combine several features, such as `sendSignal` and `publish`, are extensions of this protocol.
public protocol ClusterService: Sendable {
    /// The name of the node that serves the requests.
    var nodeName: NodeName { get }

    var submission: any SubmissionService { get }
    var tasks: any TaskService { get }
    var deadLetters: any DeadLetterService { get }
    var workflows: any WorkflowService { get }
    var schedules: any ScheduleService { get }
    var workers: any WorkerService { get }
    var taskTypes: any TaskTypeService { get }
    var settings: any SettingsService { get }
    var security: any SecurityService { get }
    var backups: any BackupService { get }
    var monitoring: any MonitoringService { get }
    var history: any HistoryService { get }
    var health: any HealthService { get }
    var admin: any AdminService { get }
}
