import ArgumentParser
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand

/// Checks that the table of settings agrees with the options of `apus node` and with the local cluster commands.
@Suite struct SettingTableTests {
    /// The options of `apus node` that take a value, with their help texts. `--config` is not a setting.
    private static let options: [(key: String, help: String)] =
        NodeCommand.helpMessage(includeHidden: true, columns: 10_000).split(separator: "\n  --").dropFirst()
        .compactMap { entry in entry.prefixMatch(of: /(\S+) </).map { (key: String($0.1), help: String(entry)) } }
        .filter { $0.key != "config" }

    @Test func optionsAndTableHaveTheSameNames() {
        #expect(Self.options.map(\.key).sorted() == NodeSetting.allKeys.sorted())
    }

    @Test func everyOptionSetsOnlyItsOwnSetting() throws {
        let options = try NodeCommand.parse(NodeSetting.allKeys.flatMap { ["--" + $0, $0] }).options
        #expect(options == Dictionary(uniqueKeysWithValues: NodeSetting.allKeys.map { ($0, $0) }))
    }

    @Test func helpStatesTheDefaultsOfTheTable() throws {
        let defaults = try NodeSettings(SettingSources(), processors: 1)
        let computed: Set<NodeSetting> = [
            .gossip, .advertise, .httpCertificateKey, .data, .work, .backups, .slots, .maxMemory,
        ]
        for setting in NodeSetting.all where !computed.contains(setting) {
            let expected = setting.display(defaults) ?? (setting == .queues ? "all" : "none")
            let help = Self.options.first { $0.key == setting.key }?.help
            #expect(help?.contains("(default: \(expected))") == true, "\(setting.flag) defaults to \(expected)")
        }
    }

    @Test func everySettingIsParsedOnce() {
        #expect(NodeSetting.parsingOrder.map(\.key).sorted() == Set(NodeSetting.all.map(\.key)).sorted())
    }

    @Test(arguments: LocalNodeSetting.allCases) func localClusterUsesTheNamesOfTheTable(local: LocalNodeSetting) throws
    {
        let setting = try #require(NodeSetting(key: local.key))
        #expect(setting.key == local.key && setting.alias == local.alias)
    }
}
