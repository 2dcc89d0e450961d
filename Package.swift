// swift-tools-version: 6.2
import PackageDescription

// Each target is a directory, Sources/LAYER/TARGET. A target imports only from its own layer and from the layers listed before it:
// C and Core (no I/O), IO, Server, CLI. Module names have the prefix "Apus", because a module name must be unique among all packages
// of a user's program. The manual, in Sources/Apus/Documentation.docc, describes each target.
//
// Only the three libraries are declared as products, because a package that depends on this one loads every target of its products.
// `swift build --product apus` still builds the executable.

let strict: [SwiftSetting] = [
    .enableUpcomingFeature("ExistentialAny"), .enableUpcomingFeature("InternalImportsByDefault"),
]

/// Links the Swift runtime into `apus`; see `scripts/packaging/build`. SwiftPM's `--static-swift-stdlib` would change the flags of
/// every module, so the simulated tests, which need the shared runtime, would have to compile the server again.
let staticRuntime: [String] = Context.environment["APUS_STATIC_RUNTIME"] == "1" ? ["-static-stdlib"] : []

/// For targets outside the per-task code path. Optimizing them would only make the build longer; see Benchmarks.md.
/// Tools version 6.2 allows `unsafeFlags` in a package that others depend on by version.
let unoptimized: [SwiftSetting] = [.unsafeFlags(["-Onone"], .when(configuration: .release))]

let httpTypes: Target.Dependency = .product(name: "HTTPTypes", package: "swift-http-types")
let logging: Target.Dependency = .product(name: "Logging", package: "swift-log")
let tracing: Target.Dependency = .product(name: "Tracing", package: "swift-distributed-tracing")
let arguments: Target.Dependency = .product(name: "ArgumentParser", package: "swift-argument-parser")
let collections: Target.Dependency = .product(name: "DequeModule", package: "swift-collections")
let lifecycle: Target.Dependency = .product(
    name: "ServiceLifecycle", package: "swift-service-lifecycle", condition: .when(traits: ["ServiceLifecycle"]))
let metrics: Target.Dependency = .product(
    name: "Metrics", package: "swift-metrics", condition: .when(traits: ["Metrics"]))
let asyncHTTPClient: [Target.Dependency] = [
    ("AsyncHTTPClient", "async-http-client"), ("NIOCore", "swift-nio"), ("NIOHTTP1", "swift-nio"),
    ("NIOPosix", "swift-nio"),
].map { .product(name: $0, package: $1, condition: .when(traits: ["AsyncHTTPClient"])) }

/// Declares a Swift target in `Sources/DIRECTORY`. The module name defaults to "Apus" followed by the last path component.
func target(
    _ directory: String, module: String? = nil, _ dependencies: [Target.Dependency] = [], settings: [SwiftSetting] = []
) -> Target {
    .target(
        name: module ?? "Apus" + (directory.split(separator: "/").last ?? ""), dependencies: dependencies,
        path: "Sources/" + directory, swiftSettings: strict + settings)
}

func tests(_ name: String, _ dependencies: [Target.Dependency], exclude: [String] = []) -> Target {
    .testTarget(
        name: name, dependencies: dependencies + ["ApusCSerialTests"], exclude: exclude,
        swiftSettings: strict + unoptimized)
}

let package = Package(
    name: "Apus",
    platforms: [.macOS(.v15)],
    products: [
        .library(name: "Apus", targets: ["Apus"]), .library(name: "ApusTesting", targets: ["ApusTesting"]),
        .library(name: "ApusNode", targets: ["ApusNode"]),
    ],
    // All are off by default, so neither the server nor a minimal client fetches or builds their packages.
    traits: [
        .trait(name: "ServiceLifecycle", description: "Makes Worker and Node services of a ServiceGroup."),
        .trait(name: "Metrics", description: "Reports attempts, slots and submissions through swift-metrics."),
        .trait(name: "AsyncHTTPClient", description: "Sends requests with AsyncHTTPClient instead of URLSession."),
    ],
    dependencies: [
        .package(url: "https://github.com/apple/swift-collections", from: "1.6.0"),
        .package(url: "https://github.com/apple/swift-http-types", from: "1.8.0"),
        .package(url: "https://github.com/apple/swift-log", from: "1.16.2"),
        .package(url: "https://github.com/apple/swift-distributed-tracing", from: "1.7.3"),
        .package(url: "https://github.com/apple/swift-argument-parser", from: "1.8.2"),
        .package(url: "https://github.com/swift-server/swift-service-lifecycle", from: "2.13.0"),
        .package(url: "https://github.com/apple/swift-metrics", from: "2.13.0"),
        .package(url: "https://github.com/swift-server/async-http-client", from: "1.37.0"),
        .package(url: "https://github.com/apple/swift-nio", from: "2.100.0"),
    ],
    targets: [
        .systemLibrary(name: "ApusCLibuv", path: "Sources/C/Libuv"),
        .systemLibrary(name: "ApusCHiredis", path: "Sources/C/Hiredis"),
        .systemLibrary(name: "ApusCCurl", path: "Sources/C/Curl"),
        .systemLibrary(name: "ApusCCrypto", path: "Sources/C/Crypto"),
        .systemLibrary(name: "ApusCZlib", path: "Sources/C/Zlib"),
        // Loads libvips at run time.
        .target(name: "ApusCImages", path: "Sources/C/Images"),

        // Starts child processes that exit when the node exits.
        .target(name: "ApusCChild", path: "Sources/C/Child"),

        // Embeds the dashboard's files in the executable.
        .target(
            name: "ApusDashboard", path: "Sources/Server/Dashboard", exclude: ["page"],
            linkerSettings: [.linkedLibrary("z")]
        ),

        target("Clients/swift/Apus", module: "Apus", [logging, tracing, lifecycle, metrics] + asyncHTTPClient),
        target("Clients/swift/ApusTesting", module: "ApusTesting", ["Apus", logging]),

        target("Core/Primitives"),
        target("IO/Digests", ["ApusCCrypto", "ApusCZlib"]),

        target("Core/Membership", ["ApusPrimitives", collections]),
        target("Core/Views", ["ApusPrimitives"]),
        target("Core/TaskLedger", ["ApusPrimitives", collections]),
        target("Core/WorkStealing", ["ApusPrimitives", collections]),
        target("Core/Schedules", ["ApusPrimitives"]),
        target("Core/History", ["ApusPrimitives"]),

        target(
            "Core/Wire", ["ApusPrimitives", "ApusMembership", "ApusViews", "ApusTaskLedger"]),
        target("IO/EventLoop", ["ApusPrimitives", "ApusCLibuv"]),
        target(
            "IO/Security", ["ApusPrimitives", "ApusDigests", "ApusEventLoop", "ApusCCrypto"]),
        target("IO/Journal", ["ApusPrimitives", "ApusEventLoop"]),
        target(
            "IO/Registry", ["ApusPrimitives", "ApusEventLoop", "ApusSecurity", "ApusCHiredis"]),
        target("IO/WebServer", ["ApusPrimitives", "ApusEventLoop", httpTypes]),
        target("IO/WebClient", ["ApusPrimitives", "ApusEventLoop", "ApusCCurl", httpTypes]),
        target("IO/Peers", ["ApusPrimitives", "ApusWire", "ApusEventLoop"]),

        target("Server/TaskExecution", ["ApusPrimitives", "ApusTaskLedger"]),
        target(
            "Server/Service",
            ["ApusPrimitives", "ApusDigests", "ApusHistory", "ApusTaskLedger", "ApusViews", "ApusWire", logging]),
        target(
            "Server/Node", module: "ApusNodeCore",
            [
                "ApusPrimitives", "ApusMembership", "ApusViews", "ApusTaskLedger", "ApusWorkStealing", "ApusSchedules",
                "ApusWire", "ApusJournal", "ApusHistory",
                "ApusEventLoop", "ApusRegistry", "ApusPeers", "ApusSecurity",
                "ApusTaskExecution", "ApusService", "ApusAPIModel", collections, logging,
            ]),

        // A whole cluster of real nodes in one process, on a virtual clock, network, disk and Redis.
        .target(
            name: "ApusSimulator",
            dependencies: [
                "ApusPrimitives", "ApusMembership", "ApusViews", "ApusTaskLedger", "ApusSchedules", "ApusWire",
                "ApusEventLoop", "ApusRegistry",
                "ApusPeers", "ApusSecurity", "ApusHistory",
                "ApusJournal", "ApusTaskExecution", "ApusService", "ApusAPIModel", "ApusNodeCore", "ApusHTTPAPI",
                "ApusSQS", "ApusWebServer", httpTypes,
                collections, logging,
            ], path: "Tests/Simulator/Engine", swiftSettings: strict + [.unsafeFlags(["-enable-testing"])]),
        .executableTarget(
            name: "SimulatorRunner", dependencies: ["ApusPrimitives", "ApusSimulator", arguments],
            path: "Tests/Simulator/Runner", swiftSettings: strict),
        tests(
            "SimulationTests",
            [
                "ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusWire", "ApusEventLoop", "ApusRegistry",
                "ApusPeers", "ApusJournal",
                "ApusTaskExecution", "ApusService", "ApusNodeCore", "ApusSimulator", "ApusMutator",
            ]),
        // Features in combination, through the HTTP API of a simulated cluster.
        tests(
            "FeatureTests",
            [
                "ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusService", "ApusNodeCore", "ApusSimulator",
                "ApusMutator",
            ]),
        // Simulated clusters that need a debug build, because the tests use the node's internal declarations or count its operations.
        tests(
            "WhiteBoxTests",
            [
                "ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusWire", "ApusService", "ApusNodeCore",
                "ApusSimulator",
                "ApusMutator", "ApusCOperationCounter",
            ]),

        target(
            "Server/TaskHandlers",
            [
                "ApusPrimitives", "ApusEventLoop", "ApusTaskLedger", "ApusWire", "ApusTaskExecution",
                "ApusService",
                "ApusWebClient", "ApusDigests",
                "ApusCImages",
                "ApusCChild", httpTypes, logging,
            ]),
        target(
            "Server/APIModel", ["ApusPrimitives", "ApusHistory", "ApusTaskLedger", "ApusViews", "ApusService"]),
        target(
            "Server/APIReports",
            [
                "ApusPrimitives", "ApusHistory", "ApusTaskLedger", "ApusViews", "ApusWire", "ApusService",
                "ApusAPIModel", logging,
            ],
            settings: unoptimized),
        target(
            "Server/HTTPAPI",
            [
                "ApusPrimitives", "ApusDigests", "ApusTaskLedger", "ApusViews", "ApusSchedules", "ApusEventLoop",
                "ApusWebServer", "ApusService", "ApusTaskExecution",
                "ApusAPIModel", "ApusAPIReports", "ApusDashboard", "ApusSecurity", "ApusHistory", "ApusSQS",
                httpTypes,
                logging,
            ]),
        target(
            "Server/SQS",
            [
                "ApusPrimitives", "ApusDigests", "ApusTaskLedger", "ApusViews", "ApusEventLoop", "ApusWebServer",
                "ApusService", "ApusTaskExecution", httpTypes, logging,
            ]),
        target(
            "Server/Traces", ["ApusPrimitives", "ApusTaskLedger", "ApusWebClient", "ApusAPIModel", httpTypes, logging]),
        tests(
            "TracesTests",
            ["ApusPrimitives", "ApusTaskLedger", "ApusWebClient", "ApusService", "ApusTraces", httpTypes, logging]),
        // The startup that `apus node` and the embedded node share.
        target(
            "Server/NodeHost",
            [
                "ApusPrimitives", "ApusEventLoop", "ApusJournal", "ApusRegistry", "ApusSecurity", "ApusTaskExecution",
                "ApusService", "ApusNodeCore", "ApusWebServer", "ApusHTTPAPI", logging,
            ], settings: unoptimized),
        // A node embedded in a user's program.
        target(
            "Clients/swift/ApusNode", module: "ApusNode",
            [
                "Apus", "ApusPrimitives", "ApusTaskLedger", "ApusEventLoop", "ApusRegistry", "ApusTaskExecution",
                "ApusService",
                "ApusAPIModel", "ApusNodeCore", "ApusNodeHost", "ApusHTTPAPI", "ApusSecurity", logging, lifecycle,
            ]),
        target(
            "CLI/ClientCommands",
            [
                "ApusPrimitives", "ApusTaskLedger", "ApusEventLoop", "ApusService", "ApusAPIModel", "ApusAPIReports",
                "ApusWebClient", "ApusTaskHandlers", "ApusSecurity", httpTypes, arguments, logging,
            ], settings: unoptimized),
        target(
            "CLI/NodeCommand",
            [
                "ApusClientCommands",
                "ApusPrimitives", "ApusTaskLedger", "ApusEventLoop", "ApusJournal", "ApusService", "ApusAPIModel",
                "ApusRegistry", "ApusTaskExecution", "ApusNodeCore", "ApusNodeHost",
                "ApusWebServer", "ApusWebClient", "ApusHTTPAPI", "ApusSQS", "ApusTaskHandlers", "ApusTraces",
                "ApusCChild",
                "ApusSecurity",
                httpTypes, arguments, logging,
            ], settings: unoptimized),
        .executableTarget(
            name: "apus", dependencies: ["ApusNodeCommand"], path: "Sources/CLI/Main",
            swiftSettings: strict + [.unsafeFlags(staticRuntime)], linkerSettings: [.unsafeFlags(staticRuntime)]),
        tests(
            "CommandTests",
            [
                "ApusPrimitives", "ApusEventLoop", "ApusWebServer", "ApusAPIModel", "ApusRegistry", "ApusService",
                "ApusClientCommands", "ApusNodeCommand", "ApusAPIReports", "ApusSecurity", "ApusTaskLedger",
                "ApusViews", "ApusNodeHost", httpTypes,
                arguments, logging,
            ], exclude: ["Released"]),
        tests(
            "ProcessTests",
            [
                "ApusPrimitives", "ApusDigests", "ApusEventLoop", "ApusWire", "ApusJournal", "ApusPeers",
                "ApusWebServer", "ApusService",
                "ApusAPIModel", "ApusAPIReports", "ApusSecurity", "ApusClientCommands", "ApusNodeCommand", "apus",
                "Apus",
                "ApusTesting", "ApusNode", "ApusTaskHandlers", "ApusMutator",
                httpTypes, tracing, .product(name: "InMemoryTracing", package: "swift-distributed-tracing"),
            ], exclude: ["Released"]),
        tests(
            "HTTPAPITests",
            [
                "ApusPrimitives", "ApusTaskLedger", "ApusViews", "ApusEventLoop", "ApusWebServer", "ApusService",
                "ApusAPIModel", "ApusAPIReports", "ApusHTTPAPI", "ApusHistory", "ApusWire",
                httpTypes,
                logging, "ApusMutator",
            ], exclude: ["Golden", "Released"]),

        tests("SQSTests", ["ApusPrimitives", "ApusWebServer", "ApusSQS", "ApusMutator", httpTypes]),

        // Test support: generates inputs for parsers, and scales property tests.
        .target(
            name: "ApusMutator", dependencies: ["ApusPrimitives"], path: "Tests/Support/Mutator", swiftSettings: strict),
        // Test support: counts retains and allocations. Optimized, because all tests in its bundle call it for every retain.
        .target(
            name: "ApusCOperationCounter", path: "Tests/Support/OperationCounter", cSettings: [.unsafeFlags(["-O2"])]),
        .target(name: "ApusCSerialTests", path: "Tests/Support/SerialTests", publicHeadersPath: "."),
        // Test support: waits for values from callbacks.
        .target(name: "ApusValueCollector", path: "Tests/Support/ValueCollector", swiftSettings: strict),
        // Test support: the Swift worker of Tests/Python/test_worker_conformance.py.
        .executableTarget(
            name: "ConformanceWorker", dependencies: ["Apus"], path: "Tests/Support/ConformanceWorker",
            swiftSettings: strict),
        // Test support: the Swift program of Tests/Python/test_swift_interop.py.
        .executableTarget(
            name: "InteropProgram", dependencies: ["Apus"], path: "Tests/Support/InteropProgram", swiftSettings: strict),
        // The Swift library without a node. Tests/ProcessTests/SwiftLibrary has the tests with nodes.
        tests("LibraryTests", ["Apus", "ApusTesting", "ApusMutator", logging]),
        tests("PrimitivesTests", ["ApusPrimitives", "ApusMutator"]),
        tests("DigestsTests", ["ApusDigests"]),
        tests("SecurityTests", ["ApusPrimitives", "ApusEventLoop", "ApusSecurity"]),
        tests(
            "WebServerTests",
            ["ApusPrimitives", "ApusEventLoop", "ApusWebServer", httpTypes, "ApusMutator"]),
        tests("MembershipTests", ["ApusPrimitives", "ApusMembership"]),
        tests("ViewsTests", ["ApusPrimitives", "ApusViews", "ApusMutator"]),
        tests("TaskLedgerTests", ["ApusPrimitives", "ApusTaskLedger", "ApusMutator", collections]),
        tests("WorkStealingTests", ["ApusPrimitives", "ApusWorkStealing"]),
        tests("HistoryTests", ["ApusPrimitives", "ApusHistory", "ApusMutator"]),
        tests("SchedulesTests", ["ApusPrimitives", "ApusSchedules", "ApusMutator"]),
        tests(
            "WireTests",
            ["ApusPrimitives", "ApusMembership", "ApusViews", "ApusTaskLedger", "ApusWire", "ApusMutator"],
            exclude: ["Formats"]),
        tests("EventLoopTests", ["ApusPrimitives", "ApusEventLoop", "ApusValueCollector"]),
        tests(
            "NodeTests",
            [
                "ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusWire", "ApusService", "ApusPeers", "ApusNodeCore",
                "ApusHistory", logging, "ApusMutator",
            ], exclude: ["Released"]),
        tests("JournalTests", ["ApusPrimitives", "ApusEventLoop", "ApusJournal", "ApusMutator"]),
        tests(
            "RegistryTests", ["ApusPrimitives", "ApusEventLoop", "ApusRegistry", "ApusMutator", "ApusValueCollector"]),
        tests(
            "TaskHandlersTests",
            [
                "ApusTaskHandlers", "ApusTaskExecution", "ApusTaskLedger", "ApusPrimitives", "ApusEventLoop",
                "ApusWebServer", "ApusWebClient",
                "ApusCImages", httpTypes, "ApusMutator",
            ]),
        tests(
            "PeersTests", ["ApusPrimitives", "ApusWire", "ApusEventLoop", "ApusPeers", "ApusSecurity", "ApusMutator"]),
    ]
)

// Links in the annotations without which the thread sanitizer reports false races. See `scripts/test --sanitize`.
if Context.environment["APUS_THREAD_SANITIZER"] == "1" {
    for target in package.targets where target.type == .executable || target.type == .test {
        target.dependencies.append("ApusCSanitizerAnnotations")
    }
    package.targets.append(
        .target(name: "ApusCSanitizerAnnotations", path: "Tests/Support/SanitizerAnnotations", publicHeadersPath: "."))
}

// SwiftPM builds either all tests or none, so `scripts/test` names those that it will run: a list of TARGET or TARGET/DIRECTORY.
if let only = Context.environment["APUS_ONLY"] {
    let paths = only.split(separator: ",").map { $0.split(separator: "/").map(String.init) }
    package.targets.removeAll { target in target.isTest && !paths.contains { $0[0] == target.name } }
    for target in package.targets {
        let directories = paths.filter { $0[0] == target.name }.flatMap { $0.dropFirst() }
        if !directories.isEmpty { target.sources = directories }
    }
}

// The node needs Linux. Elsewhere, building `ApusNode` gives one explanation instead of an error for each Linux header.
#if !os(Linux)
package.targets.removeAll { !["Apus", "ApusTesting"].contains($0.name) }
package.targets.append(target("Clients/swift/UnsupportedPlatform", module: "ApusNode"))
#endif
