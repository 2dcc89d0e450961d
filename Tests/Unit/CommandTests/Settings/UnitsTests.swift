import ApusPrimitives
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand

@Suite struct UnitsTests {
    static let durations: [(String, Duration?)] = [
        ("7", .seconds(7)), ("0.25", .milliseconds(250)), ("500ms", .milliseconds(500)), ("60s", .seconds(60)),
        ("1.5m", .seconds(90)), ("1h30m", .seconds(5400)), ("7d", .seconds(604_800)), ("", nil), ("s", nil),
        ("-1", nil), ("-1s", nil), ("1h30", nil), ("5 m", nil), ("2w", nil), ("nan", nil), ("inf", nil),
        ("4294967296s", nil),
    ]

    @Test(arguments: durations) func durationsAreParsedAndPrinted(text: String, duration: Duration?) {
        #expect(Duration(argument: text) == duration)
        if let duration { #expect(Duration(argument: duration.argumentText) == duration) }
    }

    static let sizes: [(String, Int?)] = [
        ("0", 0), ("65537", 65_537), ("512B", 512), ("64k", 65_536), ("256M", 268_435_456), ("1.5G", 1_610_612_736),
        ("2GB", 2_147_483_648), ("2GiB", 2_147_483_648), ("1T", 1_099_511_627_776), ("", nil), ("G", nil), ("-1", nil),
        ("-1G", nil), ("1.5", nil), ("2X", nil), ("99999999999999T", nil),
    ]

    @Test(arguments: sizes) func sizesAreParsedAndPrinted(text: String, bytes: Int?) {
        #expect(ByteSize.parse(text) == bytes)
        if let bytes { #expect(ByteSize.parse(ByteSize.format(bytes)) == bytes) }
    }

    private func settings(_ flags: [NodeSetting: String]) -> NodeSettings? {
        try? NodeSettings(SettingSources(flags: flags), processors: 1)
    }

    @Test func settingsTakeUnitsAndBareNumbersKeepTheirMeaning() {
        let week = Duration.seconds(604_800)
        for text in ["7", "7d", "168h"] {
            #expect(settings([.fileRetention: text])?.configuration.fileRetention == week)
        }
        #expect(settings([.fileRetention: "0"])?.configuration.fileRetention == .some(nil))
        #expect(settings([.fileRetention: "59m"]) == nil && settings([.fileRetention: "36501"]) == nil)
        for text in ["2G", "2147483648"] {
            #expect(settings([.maxQueuedBytes: text])?.configuration.maxQueuedBytes == 2_147_483_648)
        }
        #expect(settings([.maxQueuedBytes: "63K"]) == nil)
    }

    @Test func printedSettingsHaveUnitsAndConventionalNames() throws {
        let lines = try #require(settings([:])).displayValues.map { "\($0.setting.key) = \($0.value)" }
        #expect(Set(lines).isSuperset(of: ["file-retention = 30d", "archive-size = 256M", "max-queued-bytes = 1G"]))
    }

    @Test func memoryLimitDefaultsToThatOfTheContainer() throws {
        func limit(_ flags: [NodeSetting: String]) throws -> Int? {
            try NodeSettings(SettingSources(flags: flags), processors: 1, memoryLimit: 1 << 30).configuration
                .maxMemoryBytes
        }
        #expect(try limit([:]) == 1 << 30)
        #expect(try limit([.maxMemory: "0"]) == nil)
        for text in ["128M", "128Mi", "134217728"] { #expect(try limit([.maxMemory: text]) == 128 << 20) }
        for text in ["134217727", "512", "-1", "50%", "65T"] { #expect(settings([.maxMemory: text]) == nil) }
    }

    @Test func zoneAcceptsCloudNamesAndKubernetesLabels() {
        for zone in ["us-east-1a", "1", "Uocm:PHX-AD-1", "dc1/Rack_2.b", String(repeating: "z", count: 63)] {
            #expect(settings([.zone: zone])?.configuration.zone == zone)
        }
        #expect(settings([.zone: ""])?.configuration.zone == .some(nil))
        for zone in ["a,b", "a b", "$(ZONE)", "a\n", "zürich", String(repeating: "z", count: 64)] {
            #expect(settings([.zone: zone]) == nil)
        }
    }

    @Test func localNodesShareTheContainersMemoryLimit() {
        #expect(LocalNodeLauncher.memoryShare(of: 2 << 30, nodeCount: 3) == 512 << 20)
        #expect(settings([.maxMemory: "\(LocalNodeLauncher.memoryShare(of: 1 << 30, nodeCount: 64))"]) != nil)
    }
}
