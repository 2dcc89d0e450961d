extension Route {
    /// All routes of the HTTP API, in the order in which `/docs` and `/metrics` list them.
    static let all = Array(groups.joined())

    private static let groups: [[Route]] = [
        [
            TaskSubmissionRoutes.submit, TaskQueryRoutes.list, TaskQueryRoutes.cancelMatching,
            TaskSubmissionRoutes.submitBatch, TaskQueryRoutes.get, TaskQueryRoutes.cancel, ResultRoutes.list,
        ],
        TaskChangeAndDiagnosisRoutes.all,
        ExternalCompletionAndSignalRoutes.all,
        FileRoutes.all,
        ErrorAndAlertRoutes.all,
        DeadLetterRoutes.all,
        WorkflowRoutes.all,
        WorkflowRetryRoutes.all,
        QueueRoutes.all,
        TopicRoutes.all,
        ScheduleRoutes.all,
        AppRoutes.all,
        LeaseRoutes.all,
        TaskTypeRoutes.all,
        ClusterRoutes.cluster,
        BackupRoutes.all,
        EventStreamRoutes.all,
        ArchiveRoutes.all,
        ClusterRoutes.healthChecks,
        NodeRoutes.all,
        ClusterKeyRoutes.all,
        TokenRoutes.all,
        DocumentationRoutes.all,
        MetricsRoutes.all,
    ]
}
