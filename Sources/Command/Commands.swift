package import ApusService
package import ArgumentParser

/// The subcommands that do not contain the server. They are a target of their own, so that they compile in parallel with it.
package enum Commands {
    /// Commands that manage a cluster on this machine.
    package static func local<Validator: NodeSettingsValidator>(validator: Validator.Type) -> [any ParsableCommand.Type]
    {
        [
            Up<Validator>.self, Down.self, Kill.self, Pause.self, Resume.self, Restart.self, Drain.self, Logs.self,
            Drill.self,
        ]
    }

    /// Commands that work with any cluster, through its HTTP API.
    package static func client<Decoder: BackupDecoder>(decoder: Decoder.Type) -> [any ParsableCommand.Type] {
        [
            Status.self, Top.self, Submit.self, Get.self, Why.self, Events.self, List.self, Cancel.self,
            Retry.self, SignalVerb.self, CompleteVerb.self, FailVerb.self, Upload.self, Download.self,
            DeadLetters.self, Workflow.self, Schedule.self, Workers.self, Queues.self, Publish.self,
            Subscriptions.self, Backup.self, Restore<Decoder>.self, Apply.self, KeyVerb.self, TokenVerb.self,
            LogLevel.self, Dismiss.self, Recover.self,
        ]
    }
}

/// Checks settings as a node would at startup. Only the server knows their rules.
package protocol NodeSettingsValidator: SendableMetatype {
    /// - Parameter aliases: flags that were given under their former names.
    static func validate(_ flags: [NodeSetting: String], aliases: [NodeSetting: String]) throws
}
