package import ApusService
package import ArgumentParser

/// The subcommands that do not contain the server. They are a target of their own, so that they compile in parallel with it.
package enum Commands {
    /// The sections of `apus --help`. The help appends "subcommands" to each name.
    package static func groups<Validator: NodeSettingsValidator, Decoder: BackupDecoder>(
        validator: Validator.Type, decoder: Decoder.Type
    ) -> [CommandGroup] {
        [
            CommandGroup(
                name: "Task",
                subcommands: [
                    Submit.self, Get.self, List.self, Why.self, Events.self, Cancel.self, Retry.self, CompleteVerb.self,
                    FailVerb.self, SignalVerb.self, Publish.self, Upload.self, Download.self,
                ]),
            CommandGroup(
                name: "Resource",
                subcommands: [
                    TasksCommand.self, Queues.self, Schedule.self, Workflow.self, Subscriptions.self, DeadLetters.self,
                    TokenVerb.self,
                ]),
            CommandGroup(name: "Monitoring", subcommands: [Status.self, Top.self, Nodes.self, Workers.self]),
            CommandGroup(
                name: "Administration",
                subcommands: [
                    Backup.self, Restore<Decoder>.self, Apply.self, KeyVerb.self, LogLevel.self, Drain.self,
                    Dismiss.self, Recover.self,
                ]),
            CommandGroup(name: "Local cluster", subcommands: Dev<Validator>.commands + [Dev<Validator>.self]),
        ]
    }
}

struct Dev<Validator: NodeSettingsValidator>: ParsableCommand {
    static var configuration: CommandConfiguration {
        CommandConfiguration(
            commandName: "dev", abstract: "Manage a development cluster on this machine.",
            discussion: "Each subcommand also works without `dev`: `apus up 3` is the same as `apus dev up 3`.",
            subcommands: commands)
    }

    static var commands: [any ParsableCommand.Type] {
        [Up<Validator>.self, Down.self, Kill.self, Restart.self, Pause.self, Resume.self, Logs.self, Drill.self]
    }
}

struct TasksCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "tasks", abstract: "List, submit and manage tasks.",
        discussion: "Each subcommand also works without `tasks`: `apus get ID` is the same as `apus tasks get ID`.",
        subcommands: [
            List.self, Get.self, Submit.self, Why.self, Events.self, Cancel.self, Retry.self, CompleteVerb.self,
            FailVerb.self,
        ], defaultSubcommand: List.self, aliases: ["task"])
}

/// Checks settings as a node would at startup. Only the server knows their rules.
package protocol NodeSettingsValidator: SendableMetatype {
    /// - Parameter aliases: flags that were given under their former names.
    static func validate(_ flags: [NodeSetting: String], aliases: [NodeSetting: String]) throws
}
