import ApusMutator
import ApusPrimitives
import ApusService
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// The Prometheus metrics, and the bundled rule and dashboard files.
    @Suite(.secondTier) struct Metrics {
        private static let hasPromtool = findExecutable("promtool") != nil
        private static let prometheusDirectory = Manual.project.appending(path: "scripts/deploy/prometheus").path

        /// The metrics reference in the manual.
        private struct Reference {
            struct Entry: Equatable {
                var kind: String
                var labels: Set<String>
            }

            private(set) var metrics: [String: Entry] = [:]
            /// The values of each label that has a fixed set, keyed by `metric{label}`.
            private(set) var labelValues: [String: Set<String>] = [:]
            /// The current name of each renamed metric, keyed by its former name.
            private(set) var renamed: [String: String] = [:]
            private(set) var tables: Set<String> = []

            init() throws {
                for section in try Manual.page("Metrics").split(separator: "\n## ").dropFirst() {
                    // The part of each list item before its first colon, and the rest.
                    let items = section.matches(of: /(?m)^- ([^:]+):(.*(?:\n  .*)*)/).map { ($0.output.1, $0.output.2) }
                    if section.hasPrefix("Label values") {
                        for (head, values) in items {
                            let names = Self.codeSpans(in: head)
                            for metric in names.dropFirst() {
                                labelValues["\(metric){\(names[0])}"] = Set(Self.codeSpans(in: values))
                            }
                        }
                    } else if section.hasPrefix("Internal tables") {
                        tables = Set(Self.codeSpans(in: section)).subtracting(["status", "other"])
                    } else if section.hasPrefix("Deprecated") {
                        for row in section.matches(of: /(?m)^\| `(\w+)` \| `(\w+)` \|/) {
                            renamed[String(row.output.2)] = String(row.output.1)
                        }
                    } else {
                        for (head, _) in items { addMetrics(in: head) }
                    }
                }
            }

            private mutating func addMetrics(in head: Substring) {
                for text in Self.codeSpans(in: head) {
                    let words = text.split { "{,}".contains($0) }.map { String($0) }
                    let plainKind = words[0].hasSuffix("_total") ? "counter" : "gauge"
                    metrics[words[0]] = Entry(
                        kind: head.contains("(histogram") ? "histogram" : plainKind, labels: Set(words.dropFirst()))
                }
            }

            private static func codeSpans(in text: Substring) -> [String] {
                text.matches(of: /`([^`]+)`/).map { String($0.output.1) }
            }
        }

        private func run(promtool arguments: String, reading input: String? = nil) async throws -> (Int32, String) {
            let directory = FileManager.default.temporaryDirectory.appending(path: "apus-promtool-\(UUID().uuidString)")
            try FileManager.default.createDirectory(at: directory, withIntermediateDirectories: true)
            defer { try? FileManager.default.removeItem(at: directory) }
            let file = directory.appending(path: "input").path
            try (input ?? "").write(toFile: file, atomically: true, encoding: .utf8)
            let log = directory.appending(path: "log").path
            let shell = try launchDetached(
                executable: "/bin/sh",
                arguments: ["-c", "cd \"$0\" && promtool \(arguments) <\"$1\"", Self.prometheusDirectory, file],
                environment: Binary.environment, logPath: log)
            let code = try await exitCode(of: shell, within: .seconds(60))
            return (code, try String(contentsOfFile: log, encoding: .utf8))
        }

        @Test func theManualListsExactlyTheMetricsOfANode() async throws {
            try await LocalCluster.run(.init(nodes: 1, nodeArguments: ["--max-memory", "1G"])) { cluster in
                let scrape = try await MetricsScrape(cluster.nodes[0])
                let reference = try Reference()
                #expect(Set(reference.metrics.keys).union(reference.renamed.keys) == Set(scrape.kinds.keys))
                for (former, current) in reference.renamed {
                    #expect(scrape.text.contains("# HELP \(former) Deprecated: use \(current)."), "\(former)")
                }
                #expect(reference.tables == Set(scrape.series.compactMap { $0.labels["table"] }))

                let unlistedLabels: Set<String> = ["queue", "task_type", "operation", "version", "table"]
                var labelValues: [String: Set<String>] = [:]
                for (name, entry) in reference.metrics {
                    let series = scrape.series.filter {
                        $0.name.hasPrefix(name) && $0.name.dropFirst(name.count).isSeriesSuffix
                    }
                    let isOptional = name.hasPrefix("apus_certificate_") || name.hasPrefix("apus_backup_")
                    #expect(series.isEmpty == isOptional, "\(name) is not exported from startup")
                    #expect(entry.kind == scrape.kinds[name], "\(name)")
                    if name.hasPrefix("apus_backup_") { continue }
                    let labels = series.flatMap(\.labels).filter { $0.key != "le" }
                    #expect(entry.labels == Set(labels.map(\.key)), "\(name)")
                    // `HealthWarningDocumentationTests` compares the warning kinds with the troubleshooting page.
                    for (label, value) in labels where !unlistedLabels.contains(label) && name != "apus_warnings" {
                        labelValues["\(name){\(label)}", default: []].insert(value)
                    }
                }
                #expect(reference.labelValues == labelValues)
            }
        }

        @Test func theManualListsExactlyThePrometheusAlerts() throws {
            let rules = try String(contentsOfFile: Self.prometheusDirectory + "/apus.rules.yml", encoding: .utf8)
            let page = try Manual.page("MonitoringReference")
            let defined = rules.matches(of: /- alert: (\w+)/).map { String($0.output.1) }
            let documented = page.matches(of: /(?m)^- \[?`(Apus\w+)`/).map { String($0.output.1) }
            #expect(documented.sorted() == defined.sorted())
        }

        @Test func everyAlertIsTestedFiringAndSilent() throws {
            let rules = try String(contentsOfFile: Self.prometheusDirectory + "/apus.rules.yml", encoding: .utf8)
            let tests = try String(contentsOfFile: Self.prometheusDirectory + "/apus.rules.test.yml", encoding: .utf8)
            let defined = Set(rules.matches(of: /- alert: (\w+)/).map(\.output.1))
            #expect(Set(tests.matches(of: /alertname: (\w+)\n.*\n *exp_alerts:\n/).map(\.output.1)) == defined)
            #expect(Set(tests.matches(of: /alertname: (\w+),.*exp_alerts: \[\]/).map(\.output.1)) == defined)
        }

        @Test(.enabled(if: hasPromtool, "requires promtool, which scripts/setup --all-tests installs"))
        func promtoolAcceptsMetricsConfigAndRules() async throws {
            try await LocalCluster.run(.init(nodes: 1)) { cluster in
                let (code, output) = try await run(
                    promtool: "check metrics", reading: try await MetricsScrape(cluster.nodes[0]).text)
                #expect(code == 0 && output == "", "\(output)")
            }
            for arguments in [
                "check config prometheus.yml", "check rules apus.rules.yml", "test rules apus.rules.test.yml",
            ] {
                let (code, output) = try await run(promtool: arguments)
                #expect(code == 0, "promtool \(arguments)\n\(output)")
            }
        }

        @Test(arguments: ["apus.rules.yml", "apus.rules.test.yml", "apus.grafana.json"])
        func rulesAndDashboardUseOnlyDocumentedMetrics(_ file: String) throws {
            let text = try String(contentsOfFile: Self.prometheusDirectory + "/" + file, encoding: .utf8)
            let names = text.matches(of: /\b(?:apus|process)_[a-z_]+/).map { String($0.output) }
            #expect(names.count > 10)
            let table = try Reference().metrics
            for name in Set(names) {
                let base = ["_bucket", "_sum", "_count"].first { name.hasSuffix($0) }.map { name.dropLast($0.count) }
                #expect(table[name] != nil || base.flatMap { table[String($0)] } != nil, "\(file) has \(name)")
            }
        }

        /// Unlike an import, Grafana provisioning does not prompt for a data source.
        @Test func theDashboardCanBeProvisioned() throws {
            let dashboard = try JSONDecoder().decode(
                JSONValue.self, from: Data(contentsOf: URL(filePath: Self.prometheusDirectory + "/apus.grafana.json")))
            #expect(dashboard["__inputs"] == nil && dashboard["uid"] == "apus")
            guard case .array(let variables) = dashboard["templating"]?["list"],
                case .array(let panels) = dashboard["panels"]
            else { throw HarnessError("the dashboard has no variables or no panels") }
            #expect(variables.contains { $0["type"] == "datasource" && $0["name"] == "datasource" })
            for panel in panels where panel["type"] != "row" {
                #expect(panel["datasource"]?["uid"] == "${datasource}", "\(panel["title"] ?? .null)")
            }
        }

        @Test func queueLabelCardinalityIsBounded() async throws {
            try await LocalCluster.run(.init(nodes: 1)) { cluster in
                let node = cluster.nodes[0]
                let ids = try await node.submit((0..<1000).map { #"{"task_type": "noop", "queue": "q\#($0)"}"# })
                _ = try await cluster.awaitOutcomes(of: ids)
                let scrape = try await MetricsScrape(node)
                let queues = Set(scrape.series.compactMap { $0.labels["queue"] })
                #expect(queues.count == 51 && queues.isSuperset(of: ["default", "other"]))
                #expect(scrape.value("apus_tasks_ended_total", ["status": "completed"]) == 1000)
                #expect(scrape.value("apus_tasks_ended_total", ["queue": "other", "status": "completed"]) == 951)
                reportMeasurement(
                    "metrics of a node with 1,000 queues: \(scrape.series.count) series, \(scrape.text.utf8.count / 1000) KB"
                )
                #expect(scrape.series.count < 4000)
            }
        }

        @Test func countersMatchSubmittedWorkload() async throws {
            try await LocalCluster.run { cluster in
                let node = cluster.nodes[0]
                func tasks(_ count: Int, _ type: String, _ queue: String, _ payload: String, _ extraFields: String = "")
                    -> [String]
                {
                    Array(
                        repeating:
                            #"{"task_type": "\#(type)", "queue": "\#(queue)", "payload": \#(payload)\#(extraFields)}"#,
                        count: count)
                }
                let retry = #", "max_retries": 2, "retry": {"backoff": "fixed", "base": 0.01}"#
                let ids = try await node.submit(
                    tasks(7, "noop", "plain", "null") + tasks(3, "fail", "flaky", #"{"times": 1}"#, retry)
                        + tasks(2, "fail", "broken", #"{"retryable": false}"#)
                        + tasks(2, "sleep", "slow", #"{"seconds": 30}"#, #", "timeout": 0.1, "max_retries": 0"#)
                        + tasks(120, "sleep", "stolen", #"{"milliseconds": 50}"#))
                let outcomes = try await cluster.awaitOutcomes(of: ids)
                let later = try await node.submit(tasks(1, "noop", "later", "null", #", "delay": 600"#))
                #expect(try await node.send(.delete, "/api/tasks/\(later[0])").status == 200)
                #expect(try await node.send(.post, "/api/tasks", body: #"{"task_type": "nothing"}"#).status == 422)
                let scrapes = [
                    try await MetricsScrape(node), try await MetricsScrape(cluster.nodes[1]),
                    try await MetricsScrape(cluster.nodes[2]),
                ]
                func sum(_ name: String, _ labels: [String: String] = [:]) -> Double {
                    scrapes.compactMap { $0.value(name, labels) }.reduce(0, +)
                }
                func expectCounters(
                    _ queue: String, accepted: Double, started: Double, _ ends: [String: Double],
                    _ results: [String: Double],
                    location: SourceLocation = #_sourceLocation
                ) {
                    let labels = ["queue": queue]
                    #expect(sum("apus_tasks_accepted_total", labels) == accepted, sourceLocation: location)
                    #expect(sum("apus_attempts_started_total", labels) == started, sourceLocation: location)
                    for status in ["completed", "failed", "cancelled", "expired"] {
                        let count = sum("apus_tasks_ended_total", labels.merging(["status": status]) { $1 })
                        #expect(count == ends[status] ?? 0, "\(queue), \(status)", sourceLocation: location)
                    }
                    for result in ["completed", "failed", "timed_out", "interrupted"] {
                        let count = sum("apus_attempts_ended_total", labels.merging(["result": result]) { $1 })
                        #expect(count == results[result] ?? 0, "\(queue), \(result)", sourceLocation: location)
                    }
                }
                expectCounters("plain", accepted: 7, started: 7, ["completed": 7], ["completed": 7])
                expectCounters("flaky", accepted: 3, started: 6, ["completed": 3], ["completed": 3, "failed": 3])
                expectCounters("broken", accepted: 2, started: 2, ["failed": 2], ["failed": 2])
                expectCounters("slow", accepted: 2, started: 2, ["failed": 2], ["timed_out": 2])
                // A slot that was assigned too many tasks returns some, so the number of started attempts varies.
                let stolenQueue = ["queue": "stolen"]
                #expect(sum("apus_tasks_accepted_total", stolenQueue) == 120)
                #expect(sum("apus_attempts_ended_total", ["queue": "stolen", "result": "completed"]) == 120)
                #expect(
                    sum("apus_attempts_started_total", stolenQueue) == sum("apus_attempts_ended_total", stolenQueue))
                expectCounters("later", accepted: 1, started: 0, ["cancelled": 1], [:])

                let stolen = outcomes.count { $0.stolenBy != nil }
                #expect(stolen > 0 && sum("apus_tasks_stolen_total") >= Double(stolen))
                #expect(sum("apus_tasks_refused_total", ["reason": "invalid"]) == 1)
                #expect(sum("apus_tasks", ["status": "failed"]) == 4)
                #expect(sum("apus_tasks", ["status": "pending"]) == 0)
                let runs = sum("apus_task_run_seconds_sum", ["queue": "stolen"])
                #expect(sum("apus_task_run_seconds_count", ["queue": "stolen"]) == 120 && runs > 120 * 0.025)
                #expect(sum("apus_task_wait_seconds_count", ["queue": "flaky"]) == 3)
                #expect(sum("apus_slots") == 12 && sum("apus_members", ["state": "alive"]) == 9)
                #expect(sum("apus_replication_seconds_count") > 0 && sum("apus_journal_sync_seconds_count") > 0)
                #expect(scrapes.allSatisfy { $0.value("apus_registry_connected") == 1 })
            }
        }
    }
}

extension Substring {
    /// Whether this text is empty or one of the suffixes that a histogram adds to its series names.
    fileprivate var isSeriesSuffix: Bool { ["", "_bucket", "_sum", "_count"].contains(self) }
}
