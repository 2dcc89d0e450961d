import ArgumentParser
import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand

/// Settings that have both a current name and an alias from an earlier release.
@Suite struct SettingAliasTests {
    /// The name, its alias, and a sample value.
    static let renamed: [(String, String, String)] = [
        ("redis", "registry", "redis://127.0.0.1:6400/1"), ("archive-size", "register-bytes", "2G"),
        ("replicas", "copies", "3"), ("min-replicas", "min-copies", "2"), ("file-retention", "keep-files", "7d"),
        ("webhook-secrets", "callback-secrets", "/etc/apus/signing"), ("trusted-network", "open", "yes"),
        ("on-partition", "on-split", "stop"),
    ]

    /// Parsing takes most of these tests' time.
    private static let noOptions = Result { try NodeCommand.parse([]).options }

    private func sources(_ arguments: [String] = [], environment: [String: String] = [:], file: String? = nil) throws
        -> SettingSources
    {
        SettingSources(
            options: try arguments.isEmpty ? Self.noOptions.get() : NodeCommand.parse(arguments).options,
            environment: environment,
            file: file.map { ("apus.conf", $0) })
    }

    private func variable(_ name: String) -> String { "APUS_" + name.uppercased().replacing("-", with: "_") }

    @Test(arguments: renamed) func bothNamesWorkInEverySource(name: String, alias: String, value: String) throws {
        let setting = try #require(NodeSetting(key: name))
        #expect(setting.key == name)
        for key in [name, alias] {
            let all = [
                try sources(["--" + key, value]), try sources(environment: [variable(key): value]),
                try sources(file: "\(key) = \(value)"),
            ]
            #expect(all.map { $0.values[setting]?.text } == [value, value, value])
            #expect(all.map { $0.values[setting]?.origin.description } == ["--" + key, variable(key), "apus.conf:1"])
            #expect(all.allSatisfy { $0.problems.isEmpty && $0.warnings.isEmpty })
        }
    }

    @Test(arguments: renamed) func bothNamesInOneSourceMustAgree(name: String, alias: String, value: String) throws {
        func problems(aliasValue: String) throws -> [[String]] {
            [
                try sources(["--" + name, value, "--" + alias, aliasValue]).problems,
                try sources(environment: [variable(name): value, variable(alias): aliasValue]).problems,
                try sources(file: "\(name) = \(value)\n\(alias) = \(aliasValue)").problems,
            ]
        }
        #expect(try problems(aliasValue: value) == [[], [], []])
        for found in try problems(aliasValue: "hunter2") {
            #expect(found.count == 1)
            #expect(found.first?.contains("`\(alias)` is an alias of `\(name)`") == true)
            #expect(!found.joined().contains("hunter2"), "the value may be a secret")
        }
    }

    @Test(arguments: [("replicas", "copies"), ("copies", "replicas")])
    func precedenceHoldsAcrossNames(first: String, second: String) throws {
        let environment = [variable(second): "4"]
        let file = "\(first) = 5"
        #expect(
            try NodeSettings(sources(environment: environment, file: file), processors: 1).configuration.copies == 4)
        let all = try sources(["--" + first, "3"], environment: environment, file: file)
        #expect(try NodeSettings(all, processors: 1).configuration.copies == 3)
    }

    @Test func everySettingHasAFlagUnderEachName() throws {
        for flag in [\NodeSetting.flag, \.releasedFlag] {
            let values = try sources(NodeSetting.all.flatMap { [$0[keyPath: flag], "x"] }).values
            for setting in NodeSetting.all { #expect(values[setting]?.origin == .flag(setting[keyPath: flag])) }
        }
    }

    @Test func aMistypedAliasGetsASuggestion() throws {
        #expect(try sources(file: "copis = 3").problems.first?.hasSuffix("did you mean `copies`?") == true)
    }

    @Test(arguments: [["--replicas", "3", "--on-partition", "stop"], ["--copies", "3", "--on-split", "stop"]])
    func upSavesSettingsInFormatOfEarlierReleases(arguments: [String]) throws {
        let up = try UpCommand<NodeSettings>.parse(arguments + ["--max-queued-bytes", "2G"])
        #expect(try up.nodeSettings == ["copies": "3", "on-split": "stop", "max-queued-bytes": "2147483648"])
    }

    @Test func upRejectsConflictingNames() throws {
        let up = try UpCommand<NodeSettings>.parse(["--replicas", "3", "--copies", "2"])
        let failure = #expect(throws: CommandFailure.self) { try up.nodeSettings }
        #expect(failure?.message.hasPrefix("--copies and --replicas set `replicas` to different values") == true)
    }

    @Test func localNodesAreStartedWithReleasedNames() throws {
        let directory = try TemporaryDirectory()
        let home = LocalClusterDirectory(environment: ["APUS_HOME": directory.path])
        _ = try home.createWebhookSecretIfMissing()
        var state = LocalClusterState()
        state.redis = LocalClusterState.Redis(port: 6400)
        let node = LocalClusterState.Node(index: 1, httpPort: 8000, peerPort: 9000, settings: ["copies": "3"])
        state.insertOrReplace(node)
        let arguments = try LocalNodeLauncher(home: home).launchArguments(for: node, in: state)
        #expect(Set(arguments).isSuperset(of: ["--registry", "--callback-secrets", "--copies"]))
        #expect(Set(arguments).isDisjoint(with: Self.renamed.map { "--" + $0.0 }))
        withExtendedLifetime(directory) {}
    }
}
