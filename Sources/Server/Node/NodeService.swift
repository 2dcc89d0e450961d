import ApusPrimitives
import ApusService

/// Implements `ClusterService` by giving access to one service per feature.
///
/// The services and their helpers are structs that hold only references, so creating one allocates nothing. None is
/// isolated to an actor: each runs on its caller's executor, and awaits the node's actors for the state that they own.
struct NodeService: ClusterService {
    let node: NodeContext

    init(_ node: NodeContext) { self.node = node }

    var nodeName: NodeName { node.name }

    var submission: any SubmissionService { NodeSubmissionService(node: node) }
    var tasks: any TaskService { NodeTaskService(node: node) }
    var deadLetters: any DeadLetterService { NodeDeadLetterService(node: node) }
    var workflows: any WorkflowService { NodeWorkflowService(node: node) }
    var schedules: any ScheduleService { NodeScheduleService(node: node) }
    var workers: any WorkerService { NodeWorkerService(node: node) }
    var taskTypes: any TaskTypeService { NodeTaskTypeService(node: node) }
    var settings: any SettingsService { NodeSettingsService(node: node) }
    var security: any SecurityService { NodeSecurityService(node: node) }
    var backups: any BackupService { NodeBackupService(node: node) }
    var monitoring: any MonitoringService { NodeMonitoringService(node: node) }
    var history: any HistoryService { NodeHistoryService(node: node) }
    var health: any HealthService { NodeHealthService(node: node) }
    var admin: any AdminService { NodeAdminService(node: node) }
}

/// The services and helpers that other services use.
extension NodeContext {
    var blockerFinder: BlockerFinder { BlockerFinder(node: self) }
    var dependencyResolver: DependencyResolver { DependencyResolver(node: self) }
    var fanOut: ClusterFanOut { ClusterFanOut(node: self) }
    var forwarder: SubmissionForwarder { SubmissionForwarder(node: self) }
    var healthService: NodeHealthService { NodeHealthService(node: self) }
    var keyRouter: KeyedSubmissionRouter { KeyedSubmissionRouter(node: self) }
    var largeResults: LargeResultClient { LargeResultClient(node: self) }
    var leaseAcquirer: LeaseAcquirer { LeaseAcquirer(node: self) }
    var reportBuilder: ClusterReportBuilder { ClusterReportBuilder(node: self) }
    var settingsService: NodeSettingsService { NodeSettingsService(node: self) }
    var taskFinder: TaskFinder { TaskFinder(node: self) }
    var taskService: NodeTaskService { NodeTaskService(node: self) }
    var typeService: NodeTaskTypeService { NodeTaskTypeService(node: self) }
    var waitReasons: WaitReasonResolver { WaitReasonResolver(node: self) }
    var workflowService: NodeWorkflowService { NodeWorkflowService(node: self) }
}
