/// The checkers that observe a simulation while it runs. Checkers that examine only the final state are created at the end.
struct RunCheckers {
    let inspector: ClusterInspector
    let connectivity: ConnectivityTracker
    let runs: HandlerRunChecker
    let queues: QueueChecker
    let workerOrder: WorkerOrderChecker
    let prefetch: PrefetchChecker
    let responses: ResponseChecker
    let schedules: ScheduleChecker
    let messages: MessageChecker
    let payloads: PayloadChecker
    let memory: MemoryChecker
    let placement: PlacementChecker
    let tenants: TenantChecker

    init(_ plan: SimulationPlan, _ groundTruth: GroundTruth, _ submissions: Submissions, _ eventLog: EventLog) {
        inspector = ClusterInspector(groundTruth, submissions, eventLog)
        queues = QueueChecker(plan, groundTruth, inspector, submissions)
        workerOrder = WorkerOrderChecker(groundTruth, submissions)
        prefetch = PrefetchChecker(groundTruth.world, inspector)
        connectivity = ConnectivityTracker(groundTruth, isEnabled: plan.checksFence)
        runs = HandlerRunChecker(plan, groundTruth, inspector, submissions, connectivity)
        responses = ResponseChecker(groundTruth, inspector, submissions)
        schedules = ScheduleChecker(plan, groundTruth)
        messages = MessageChecker(plan, groundTruth)
        payloads = PayloadChecker(groundTruth.world, inspector, submissions)
        memory = MemoryChecker(groundTruth.world)
        placement = PlacementChecker(groundTruth)
        tenants = TenantChecker(groundTruth, inspector, updateGroundTruth: inspector.inspectAllNodes)
    }

    /// The number of times that each check applied, by its name in the report.
    var counts: [String: Int] {
        [
            "runs": runs.runCount,
            "priority checks": runs.priorityChecks,
            "worker order checks": workerOrder.checkCount,
            "tasks prefetched": prefetch.prefetchedCount,
            "prefetched tasks of killed workers": prefetch.lostCount,
            "replica checks": inspector.replicaCheckCount,
            "entries": inspector.entryCount,
            "receipts": responses.receiptCount,
            "outcomes reported": responses.outcomeCount,
            "starts during any pause": runs.startsDuringAnyPause,
            "starts in limited queues": queues.limitedStarts,
            "starts of limited keys": tenants.limits.checkCount,
            "starts in paused queues": queues.pausedStarts,
            "pauses confirmed": queues.confirmedPauses,
            "firing checks": schedules.checkCount,
            "SQS receives": messages.receiveCount,
            "SQS dead letters": messages.deadLetterCount,
            "earlier states": responses.earlierStateCount,
            "fault-free earlier states": responses.faultFreeEarlierStateCount,
            "live stats checks": responses.liveStatsChecker.checkCount,
            "ledger histories with gaps": inspector.histories.values.count { !$0.isComplete },
            "owners moved": placement.ownerMoveCount,
            "replicas moved": placement.replicaMoveCount,
            "memory checks under load": memory.loadedCheckCount,
            "payloads on disk": memory.diskPayloadCount,
        ].merging(payloads.checkCounts.map { ("\($0.key) payloads", $0.value) }, uniquingKeysWith: +)
    }
}
