import ApusJournal
import ApusNodeCore
import ApusPrimitives
import ApusSecurity
import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand

/// The sources, precedence and validation of node settings.
struct NodeSettingsTests {
    private func settings(
        flags: [NodeSetting: String] = [:], environment: [String: String] = [:], file: String? = nil,
        processors: Int = 4
    ) throws -> NodeSettings {
        let sources = SettingSources(flags: flags, environment: environment, file: file.map { ("apus.conf", $0) })
        return try NodeSettings(sources, processors: processors)
    }

    private func problems(
        flags: [NodeSetting: String] = [:], environment: [String: String] = [:], file: String? = nil
    ) -> [String] {
        do {
            _ = try settings(flags: flags, environment: environment, file: file)
            return []
        } catch let error as SettingsError {
            return error.problems
        } catch {
            Issue.record("threw \(error)")
            return []
        }
    }

    @Test func clusterKeyIsRejectedOnCommandLineAndNeverPrinted() throws {
        let key = ClusterKey.random()
        let loaded = try settings(environment: ["APUS_CLUSTER_KEY": key.line])
        #expect(loaded.clusterKey?.keys.first == key)
        let messages =
            problems(flags: [.clusterKey: key.line]) + problems(environment: ["APUS_CLUSTER_KEY": key.line + "x"])
            + problems(flags: [.clusterKey: "/nowhere"])
        #expect(messages.count == 3)
        for (problem, phrase) in zip(
            messages, ["every user of this machine", "mistyped key on line 1", "No such file"])
        {
            #expect(problem.contains(phrase))
        }
        #expect(!(messages + loaded.displayValues.map(\.value)).contains { $0.contains(ClusterKey.prefix) })
    }

    @Test func misplacedClusterKeyIsMaskedAndRejectedInWorkDirectory() throws {
        let key = ClusterKey.random()
        #expect(try settings(file: "cluster-key = \"\(key.line)\"").clusterKey?.keys.first == key)
        let messages = SettingsError(problems: problems(file: key.line)).description
        #expect(messages.contains("apuskey_***") && !messages.contains(key.line))
        let work = FileManager.default.temporaryDirectory.path
        let file = work + "/apus-key-\(key.id)"
        try key.line.write(toFile: file, atomically: true, encoding: .utf8)
        defer { unlink(file) }
        #expect(
            problems(flags: [.clusterKey: file, .work: work]).first?.contains("is inside the work directory") == true)
    }

    @Test(
        arguments: [
            ("0", 0), ("1048575", nil), ("1024K", 1 << 20), ("256M", 256 << 20), ("64G", 64 << 30),
            ("68719476737", nil),
            ("-1", nil), ("M", nil), ("9999999999999G", nil),
        ] as [(String, Int?)])
    func archiveSizeMustBeZeroOrWithinBounds(text: String, bytes: Int?) {
        #expect((try? settings(flags: [.archiveSize: text]))?.configuration.archiveBytes == bytes)
    }

    @Test func grafanaLinkMustBeHTTPURL() throws {
        #expect(try settings(flags: [.grafana: "https://g/{type}"]).configuration.grafana == "https://g/{type}")
        #expect(problems(flags: [.grafana: "javascript:1"]).count == 1)
    }

    @Test func everySettingHasDefault() throws {
        let settings = try settings()
        #expect(settings.configuration.name.rawValue == "node-1")
        #expect(settings.configuration.http == Address(host: "127.0.0.1", port: 8000))
        #expect(settings.configuration.peer == Address(host: "127.0.0.1", port: 9000))
        #expect(settings.configuration.gossip == settings.configuration.peer)
        #expect(settings.configuration.advertise == "127.0.0.1")
        #expect(settings.configuration.dataDirectory == "apus-data/node-1")
        #expect(settings.configuration.workDirectory == "apus-data/node-1/work")
        #expect(settings.redis.value == nil)
        #expect(settings.configuration.seeds.isEmpty)
        #expect(settings.configuration.cluster == "default")
        #expect(settings.configuration.slots == 8)
        #expect(settings.configuration.maxQueued == 1_000_000)
        #expect(settings.logLevel == .info)
    }

    @Test(arguments: [(0, 1), (1, 2), (2, 4), (512, 1024), (4096, 1024)])
    func slotsDefaultToTwiceProcessorCountWithinBounds(processors: Int, slots: Int) throws {
        #expect(try settings(processors: processors).configuration.slots == slots)
    }

    @Test func flagBeatsEnvironmentBeatsFileBeatsDefault() throws {
        let file = "slots = 3\nmax-queued = 30\ncluster = from-file"
        let environment = ["APUS_MAX_QUEUED": "20", "APUS_SLOTS": "2"]
        let settings = try settings(flags: [.slots: "1"], environment: environment, file: file)
        #expect(settings.configuration.slots == 1)
        #expect(settings.configuration.maxQueued == 20)
        #expect(settings.configuration.cluster == "from-file")
        #expect(settings.configuration.name.rawValue == "node-1")
    }

    @Test func originNamesSourceThatTookPrecedence() {
        let sources = SettingSources(
            flags: [.slots: "1"], environment: ["APUS_SLOTS": "2", "APUS_CLUSTER": "c"],
            file: ("apus.conf", "# first\nslots = 3\n\nname = n"))
        #expect(sources.values[.slots]?.origin.description == "--slots")
        #expect(sources.values[.cluster]?.origin.description == "APUS_CLUSTER")
        #expect(sources.values[.name]?.origin.description == "apus.conf:4")
        #expect(sources.values[.http] == nil)
    }

    @Test func gossipAndAdvertiseDefaultToPeerAddress() throws {
        let settings = try settings(flags: [.peer: "10.0.0.7:9100"])
        #expect(settings.configuration.gossip == Address(host: "10.0.0.7", port: 9100))
        #expect(settings.configuration.advertise == "10.0.0.7")
    }

    @Test func listsAndSurroundingWhitespaceAreParsed() throws {
        let file = "  # seeds of the rack\n seeds =  a.example:9000, 10.0.0.2:9001 \n\nmax_queued=7"
        let settings = try settings(file: file)
        #expect(
            settings.configuration.seeds.map(\.name) == [
                Address(host: "a.example", port: 9000), Address(host: "10.0.0.2", port: 9001),
            ])
        #expect(settings.configuration.maxQueued == 7)
    }

    @Test func publicURLAcceptsListOfHTTPURLs() throws {
        let settings = try settings(environment: [
            "APUS_PUBLIC_URL": "https://queue.example.com, http://10.0.0.1:8080/apus/"
        ])
        #expect(settings.publicURL.map(\.description) == ["https://queue.example.com", "http://10.0.0.1:8080"])
        #expect(
            problems(flags: [.publicURL: "queue.example.com"]).first?.contains(
                "https://HOST[:PORT] or http://HOST[:PORT]") == true)
    }

    @Test(arguments: [
        ("always", SyncPolicy.always), ("never", .never), ("interval", .interval(.milliseconds(100))),
        ("interval:250ms", .interval(.milliseconds(250))), ("interval:1ms", .interval(.milliseconds(1))),
        ("interval:60s", .interval(.seconds(60))),
    ])
    func validSyncPolicyIsParsed(text: String, policy: SyncPolicy) throws {
        #expect(try settings(flags: [.sync: text]).configuration.sync == policy)
        #expect(SyncPolicy(setting: policy.setting) == policy, "every displayed value is accepted as input")
    }

    @Test(arguments: [
        "interval:0ms", "interval:61s", "interval:", "interval:5", "interval:-5ms", "interval:1.5s", "Always", "",
    ])
    func invalidSyncPolicyIsRejected(text: String) {
        #expect(problems(flags: [.sync: text]).first?.contains("one of always, interval, never") == true)
    }

    @Test(arguments: [
        (NodeSetting.sync, "allways", "`always`"), (.sync, "intervall", "`interval`"),
        (.onPartition, "stopp", "`stop`"),
        (.onPartition, "surive", "`survive`"), (.logLevel, "wraning", "`warning`"),
    ])
    func misspelledValueGetsSuggestion(setting: NodeSetting, text: String, hint: String) {
        #expect(problems(flags: [setting: text]).first?.hasSuffix("; did you mean \(hint)?") == true)
    }

    @Test func queueListIsLimitedToOneHundredValidNames() throws {
        func names(_ count: Int) -> String { (0..<count).map { "q\($0)" }.joined(separator: ",") }
        #expect(try settings().configuration.queues == [])
        #expect(try settings(flags: [.queues: "mail, reports"]).configuration.queues == ["mail", "reports"])
        #expect(try settings(flags: [.queues: names(100)]).configuration.queues.count == 100)
        #expect(
            problems(flags: [.queues: names(101)]) == [
                "--queues lists 101 queues; list at most 100, or omit it to run all queues"
            ])
        #expect(problems(flags: [.queues: "mail,Big Jobs"]).first?.contains("queue names") == true)
    }

    @Test func durabilitySettingsHaveSafeDefaults() throws {
        let settings = try settings()
        #expect(settings.configuration.sync == .always)
        #expect(settings.configuration.copies == 2)
        #expect(settings.configuration.onPartition == .survive)
    }

    @Test(arguments: [
        (NodeSetting.name, "Node 1", "--name: invalid value `Node 1`; expected a name"),
        (.name, "", "expected a name"),
        (.http, "8000", "IP:PORT"),
        (.http, "example.com:8000", "IP:PORT"),
        (.http, "127.0.0.1:0", "IP:PORT"),
        (.peer, "127.0.0.1:70000", "IP:PORT"),
        (.advertise, "example.com", "an IP address"),
        (.advertise, "0.0.0.0", "is a wildcard address"),
        (.data, "", "a path"),
        (.redis, "http://127.0.0.1:6379", "expected redis://"),
        (.seeds, "a:1,,b", "list of HOST:PORT addresses"),
        (.seeds, "a:0", "list of HOST:PORT addresses"),
        (.cluster, "a/b", "1 to 63 characters from a-z"),
        (.slots, "0", "1 to 1024"),
        (.slots, "1025", "1 to 1024"),
        (.slots, "four", "1 to 1024"),
        (.maxQueued, "0", "1 to 100000000"),
        (.onPartition, "maybe", "one of survive, stop"),
        (.replicas, "0", "1 to 5"),
        (.replicas, "6", "1 to 5"),
        (.logLevel, "loud", "one of trace, debug, info"),
        (.http, "127.0.0.1:9000", "use different ports"),
        (.peer, "0.0.0.0:9000", "add --advertise IP"),
        (.gossip, "[::]:9000", "add --advertise IP"),
        (.smtp, "smtp://mail.example?ca=/nowhere.pem", "cannot read the `ca` file `/nowhere.pem`"),
    ])
    func invalidValueErrorDescribesExpectedFormat(setting: NodeSetting, value: String, part: String) {
        let problems = problems(flags: [setting: value])
        #expect(problems.count == 1, "\(problems)")
        #expect(problems.first?.contains(part) == true, "\(problems)")
    }

    @Test(arguments: [
        ("slot = 4", "apus.conf:1: unknown setting `slot`; did you mean `slots`?"),
        ("\nmax-queud = 4", "apus.conf:2: unknown setting `max-queud`; did you mean `max-queued`?"),
        ("slots 4", "apus.conf:1: expected `key = value`, found `slots 4`"),
        ("slots = 4\nslots = 5", "apus.conf:2: `slots` is already set on line 1"),
        ("slots = x", "apus.conf:1: invalid value `x` for `slots`; expected a number from 1 to 1024"),
    ])
    func invalidLineErrorNamesFileAndLine(text: String, problem: String) {
        #expect(problems(file: text) == [problem])
    }

    /// Windows editors save files with CRLF line endings and a byte order mark.
    @Test(arguments: ["\r\n", "\r", "\n"])
    func configFileAcceptsAnyLineEnding(lineEnding: String) throws {
        let lines = ["\u{FEFF}# of the whole cluster", "slots = 3", "", "name = node-7"]
        let settings = try settings(file: lines.joined(separator: lineEnding))
        #expect(settings.configuration.slots == 3 && settings.configuration.name.rawValue == "node-7")
        #expect(
            problems(file: (lines + ["slot = 4"]).joined(separator: lineEnding)).first?.hasPrefix("apus.conf:5:")
                == true)
    }

    @Test func unknownSettingWithoutCloseMatchPointsToHelp() {
        #expect(problems(file: "colour = red").first?.hasSuffix("see `apus node --help`") == true)
    }

    /// Kubernetes injects `APUS_` variables into pods when a service is named `apus`.
    @Test func unknownVariableCausesWarningButKubernetesVariablesAreIgnored() {
        let environment = [
            "APUS_SLTS": "4", "APUS_PORT": "tcp://10.0.0.1:8000", "APUS_SERVICE_HOST": "10.0.0.1",
            "APUS_SERVICE_PORT_HTTP": "8000", "APUS_PORT_8000_TCP_ADDR": "10.0.0.1",
            "APUS_HTTP_PORT": "tcp://10.0.0.1:8000",
        ]
        #expect(
            SettingSources(environment: environment).warnings == [
                "ignoring unknown environment variable `APUS_SLTS`; did you mean `APUS_SLOTS`?"
            ])
        #expect(problems(environment: environment).isEmpty)
        #expect(problems(environment: ["APUS_HOME": "/tmp", "APUS_URL": "x", "PATH": "/bin", "SLOTS": "0"]).isEmpty)
    }

    @Test func allProblemsAreReportedTogether() {
        let problems = problems(
            flags: [.slots: "0", .name: "?"], environment: ["APUS_REGISTRY": "x"], file: "nmae = a")
        #expect(problems.count == 4, "\(problems)")
    }

    @Test func redisURLIsPrintedWithoutPassword() throws {
        let settings = try settings(flags: [.redis: "redis://user:secret@cache.example:6400/3"])
        #expect(settings.redis.value?.password == "secret")
        #expect(!settings.displayValues.contains { $0.value.contains("secret") })
    }

    @Test func printedSettingsParseToSameSettings() throws {
        let first = try settings(flags: [
            .name: "a", .http: "10.0.0.1:80", .peer: "0.0.0.0:9", .advertise: "10.0.0.1", .redis: "redis://r:1/2",
            .seeds: "x:1,y:2", .slots: "3", .logLevel: "debug", .sync: "interval:20ms", .onPartition: "stop",
            .replicas: "3",
        ])
        let printed = first.displayValues.filter { $0.value != "-" }
        let flags = Dictionary(uniqueKeysWithValues: printed.map { ($0.setting, $0.value) })
        #expect(
            try settings(flags: flags, processors: 1).displayValues.map(\.value) == first.displayValues.map(\.value))
        #expect(first.displayValues.map(\.setting) == NodeSetting.all)
    }

    @Test(arguments: [
        ("slts", "slots"), ("cluser", "cluster"), ("HTTP", "http"), ("on_partition", "on-partition"), ("zzzzzz", nil),
    ])
    func nearestSettingNameIsSuggested(name: String, expected: String?) {
        #expect(nearestName(to: name, among: NodeSetting.all.map(\.key)) == expected)
    }
}
