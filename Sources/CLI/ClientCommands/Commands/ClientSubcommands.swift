package import ApusService
package import ArgumentParser

/// The subcommands that do not depend on the server. They form a separate target so that they compile in parallel with
/// the server.
package enum ClientSubcommands {
    /// Returns the sections of `apus --help`. The help appends "subcommands" to each section name.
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

/// Validates node settings as a node would at startup. The server implements this protocol, because it defines the
/// rules.
package protocol NodeSettingsValidator: SendableMetatype {
    /// Returns the settings in a form that older releases also accept: under their original names, and with numbers
    /// that have no unit suffix. Throws if a node would not start with these settings.
    ///
    /// - Parameter options: The value of each flag that the user gave, keyed by the setting name or alias that the flag
    ///   uses.
    static func backwardCompatibleSettings(from options: [String: String]) throws -> [String: String]
}
