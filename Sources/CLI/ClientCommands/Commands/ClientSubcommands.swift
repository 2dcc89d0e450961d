package import ApusService
package import ArgumentParser

/// The subcommands that do not contain the server. They are a target of their own, so that they compile in parallel with it.
package enum ClientSubcommands {
    /// The sections of `apus --help`. The help appends "subcommands" to each name.
    package static func commandGroups<Validator: NodeSettingsValidator, Decoder: BackupDecoder>(
        validator: Validator.Type, decoder: Decoder.Type
    ) -> [CommandGroup] {
        [
            CommandGroup(
                name: "Task",
                subcommands: [
                    SubmitCommand.self, GetCommand.self, ListCommand.self, WhyCommand.self, EventsCommand.self,
                    CancelCommand.self, RetryCommand.self, ApproveCommand.self,
                    RejectCommand.self, SignalCommand.self, PublishCommand.self, UploadCommand.self,
                    DownloadCommand.self,
                ]),
            CommandGroup(
                name: "Resource",
                subcommands: [
                    TasksCommand.self, QueuesCommand.self, SchedulesCommand.self, WorkflowsCommand.self,
                    SubscriptionsCommand.self, DeadLettersCommand.self,
                    TokensCommand.self,
                ]),
            CommandGroup(
                name: "Monitoring",
                subcommands: [StatusCommand.self, TopCommand.self, NodesCommand.self, WorkersCommand.self]),
            CommandGroup(
                name: "Administration",
                subcommands: [
                    BackupCommand.self, RestoreCommand<Decoder>.self, ApplyCommand.self, KeyCommand.self,
                    LogLevelCommand.self, DrainCommand.self,
                    DismissCommand.self, RecoverCommand.self,
                ]),
            CommandGroup(
                name: "Local cluster", subcommands: DevCommand<Validator>.commands + [DevCommand<Validator>.self]),
        ]
    }
}

struct DevCommand<Validator: NodeSettingsValidator>: ParsableCommand {
    static var configuration: CommandConfiguration {
        CommandConfiguration(
            commandName: "dev", abstract: "Manage a development cluster on this machine.",
            discussion: "Each subcommand also works without `dev`: `apus up 3` is the same as `apus dev up 3`.",
            subcommands: commands)
    }

    static var commands: [any ParsableCommand.Type] {
        [
            UpCommand<Validator>.self, DownCommand.self, KillCommand.self, RestartCommand.self, PauseCommand.self,
            ResumeCommand.self, LogsCommand.self, DrillCommand.self,
        ]
    }
}

struct TasksCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "tasks", abstract: "List, submit and manage tasks.",
        discussion: "Each subcommand also works without `tasks`: `apus get ID` is the same as `apus tasks get ID`.",
        subcommands: [
            ListCommand.self, GetCommand.self, SubmitCommand.self, WhyCommand.self, EventsCommand.self,
            CancelCommand.self, RetryCommand.self, ApproveCommand.self,
            RejectCommand.self,
        ], defaultSubcommand: ListCommand.self, aliases: ["task"])
}

/// Checks settings as a node would at startup. Only the server knows their rules.
package protocol NodeSettingsValidator: SendableMetatype {
    /// - Parameter aliases: flags that were given under their former names.
    static func validate(_ flags: [NodeSetting: String], aliases: [NodeSetting: String]) throws
}
