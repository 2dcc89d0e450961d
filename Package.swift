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

/// Declares a test target in `Tests/DIRECTORY`.
func tests(_ directory: String, _ dependencies: [Target.Dependency], exclude: [String] = []) -> Target {
    .testTarget(
        name: String(directory.split(separator: "/")[1]), dependencies: dependencies + ["ApusCSerialTests"],
        path: "Tests/" + directory, exclude: exclude,
        swiftSettings: strict + unoptimized)
}

// MARK: - Layers

/// Wrappers of C libraries.
let c: [Target] = [
    .systemLibrary(name: "ApusCLibuv", path: "Sources/C/Libuv"),
    .systemLibrary(name: "ApusCHiredis", path: "Sources/C/Hiredis"),
    .systemLibrary(name: "ApusCCurl", path: "Sources/C/Curl"),
    .systemLibrary(name: "ApusCCrypto", path: "Sources/C/Crypto"),
    .systemLibrary(name: "ApusCZlib", path: "Sources/C/Zlib"),
    // Loads libvips at run time.
    .target(name: "ApusCImages", path: "Sources/C/Images"),
    // Starts child processes that exit when the node exits.
    .target(name: "ApusCChild", path: "Sources/C/Child"),
]

/// State machines and codecs, without I/O.
let core: [Target] = [
    // Optimized even in debug builds, because it processes every byte of every payload.
    .target(name: "ApusCBytes", path: "Sources/Core/CBytes", cSettings: [.unsafeFlags(["-O2"])]),
    target("Core/Primitives", ["ApusCBytes"]),
    target("Core/Membership", ["ApusPrimitives", collections]),
    target("Core/Views", ["ApusPrimitives"]),
    target("Core/TaskLedger", ["ApusPrimitives", collections]),
    target("Core/WorkStealing", ["ApusPrimitives", collections]),
    target("Core/Schedules", ["ApusPrimitives"]),
    target("Core/History", ["ApusPrimitives"]),
    target("Core/Wire", ["ApusPrimitives", "ApusMembership", "ApusViews", "ApusTaskLedger"]),
]

/// The event loop, and the disks and networks that it drives.
let io: [Target] = [
    target("IO/Digests", ["ApusCCrypto", "ApusCZlib"]),
    target("IO/EventLoop", ["ApusCLibuv", "ApusPrimitives"]),
    target("IO/Security", ["ApusCCrypto", "ApusPrimitives", "ApusDigests", "ApusEventLoop"]),
    target("IO/Journal", ["ApusCBytes", "ApusPrimitives", "ApusEventLoop"]),
    target("IO/Peers", ["ApusPrimitives", "ApusWire", "ApusEventLoop"]),
    target("IO/Registry", ["ApusCHiredis", "ApusPrimitives", "ApusEventLoop", "ApusSecurity"]),
    target("IO/WebServer", ["ApusPrimitives", "ApusEventLoop", httpTypes]),
    target("IO/WebClient", ["ApusCCurl", "ApusPrimitives", "ApusEventLoop", httpTypes]),
]

/// The node and its APIs, which reach it only through the protocols of `Service`.
let server: [Target] = [
    target("Server/TaskExecution", ["ApusPrimitives", "ApusTaskLedger"]),
    target(
        "Server/Service",
        ["ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusHistory", "ApusWire", "ApusDigests", logging]),
    target("Server/APIModel", ["ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusHistory", "ApusService"]),
    target(
        "Server/APIReports",
        [
            "ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusHistory", "ApusWire", "ApusService", "ApusAPIModel",
            logging,
        ], settings: unoptimized),
    target(
        "Server/Node", module: "ApusNodeCore",
        [
            "ApusPrimitives", "ApusMembership", "ApusViews", "ApusTaskLedger", "ApusWorkStealing", "ApusSchedules",
            "ApusHistory", "ApusWire", "ApusEventLoop", "ApusSecurity", "ApusJournal", "ApusPeers", "ApusRegistry",
            "ApusTaskExecution", "ApusService", "ApusAPIModel", collections, logging,
        ]),
    target(
        "Server/TaskHandlers",
        [
            "ApusCImages", "ApusCChild", "ApusPrimitives", "ApusTaskLedger", "ApusWire", "ApusDigests", "ApusEventLoop",
            "ApusWebClient", "ApusTaskExecution", "ApusService", httpTypes, logging,
        ]),
    target("Server/Traces", ["ApusPrimitives", "ApusTaskLedger", "ApusWebClient", "ApusAPIModel", httpTypes, logging]),
    target(
        "Server/SQS",
        [
            "ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusDigests", "ApusEventLoop", "ApusWebServer",
            "ApusTaskExecution", "ApusService", httpTypes, logging,
        ]),
    // Embeds the dashboard's files in the executable.
    .target(
        name: "ApusDashboard", path: "Sources/Server/Dashboard", exclude: ["page"],
        linkerSettings: [.linkedLibrary("z")]),
    target(
        "Server/HTTPAPI",
        [
            "ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusSchedules", "ApusHistory", "ApusDigests",
            "ApusEventLoop", "ApusSecurity", "ApusWebServer", "ApusTaskExecution", "ApusService", "ApusAPIModel",
            "ApusAPIReports", "ApusSQS", "ApusDashboard", httpTypes, logging,
        ]),
    // The startup that `apus node` and the embedded node share.
    target(
        "Server/NodeHost",
        [
            "ApusPrimitives", "ApusEventLoop", "ApusSecurity", "ApusJournal", "ApusRegistry", "ApusWebServer",
            "ApusTaskExecution", "ApusService", "ApusNodeCore", "ApusHTTPAPI", logging,
        ], settings: unoptimized),
]

/// The executable. `ClientCommands` does not import the node, so the two compile in parallel.
let cli: [Target] = [
    target(
        "CLI/ClientCommands",
        [
            "ApusPrimitives", "ApusTaskLedger", "ApusEventLoop", "ApusSecurity", "ApusWebClient", "ApusService",
            "ApusAPIModel", "ApusAPIReports", "ApusTaskHandlers", httpTypes, arguments, logging,
        ], settings: unoptimized),
    target(
        "CLI/NodeCommand",
        [
            "ApusCChild", "ApusPrimitives", "ApusTaskLedger", "ApusEventLoop", "ApusSecurity", "ApusJournal",
            "ApusRegistry", "ApusWebServer", "ApusWebClient", "ApusTaskExecution", "ApusService", "ApusAPIModel",
            "ApusNodeCore", "ApusTaskHandlers", "ApusTraces", "ApusSQS", "ApusHTTPAPI", "ApusNodeHost",
            "ApusClientCommands", httpTypes, arguments, logging,
        ], settings: unoptimized),
    .executableTarget(
        name: "apus", dependencies: ["ApusNodeCommand"], path: "Sources/CLI/Main",
        swiftSettings: strict + [.unsafeFlags(staticRuntime)], linkerSettings: [.unsafeFlags(staticRuntime)]),
]

/// The products, for users' programs.
let libraries: [Target] = [
    target("Clients/swift/Apus", module: "Apus", [logging, tracing, lifecycle, metrics] + asyncHTTPClient),
    target("Clients/swift/ApusTesting", module: "ApusTesting", ["Apus", logging]),
    // A node embedded in a user's program.
    target(
        "Clients/swift/ApusNode", module: "ApusNode",
        [
            "ApusPrimitives", "ApusTaskLedger", "ApusEventLoop", "ApusSecurity", "ApusRegistry", "ApusTaskExecution",
            "ApusService", "ApusAPIModel", "ApusNodeCore", "ApusHTTPAPI", "ApusNodeHost", "Apus", logging, lifecycle,
        ]),
]

// MARK: - Tests

/// Tests of single modules, in the order of the layers.
let unitTests: [Target] = [
    tests("Unit/PrimitivesTests", ["ApusCBytes", "ApusPrimitives", "ApusMutator"]),
    tests("Unit/MembershipTests", ["ApusPrimitives", "ApusMembership"]),
    tests("Unit/ViewsTests", ["ApusPrimitives", "ApusViews", "ApusMutator"]),
    tests("Unit/TaskLedgerTests", ["ApusPrimitives", "ApusTaskLedger", "ApusMutator", collections]),
    tests("Unit/WorkStealingTests", ["ApusPrimitives", "ApusWorkStealing"]),
    tests("Unit/SchedulesTests", ["ApusPrimitives", "ApusSchedules", "ApusMutator"]),
    tests("Unit/HistoryTests", ["ApusPrimitives", "ApusHistory", "ApusMutator"]),
    tests(
        "Unit/WireTests",
        ["ApusPrimitives", "ApusMembership", "ApusViews", "ApusTaskLedger", "ApusWire", "ApusMutator"],
        exclude: ["Formats"]),
    tests("Unit/DigestsTests", ["ApusDigests"]),
    tests("Unit/EventLoopTests", ["ApusPrimitives", "ApusEventLoop", "ApusValueCollector"]),
    tests("Unit/SecurityTests", ["ApusPrimitives", "ApusEventLoop", "ApusSecurity"]),
    tests("Unit/JournalTests", ["ApusCBytes", "ApusPrimitives", "ApusEventLoop", "ApusJournal", "ApusMutator"]),
    tests(
        "Unit/PeersTests", ["ApusPrimitives", "ApusWire", "ApusEventLoop", "ApusSecurity", "ApusPeers", "ApusMutator"]),
    tests(
        "Unit/RegistryTests", ["ApusPrimitives", "ApusEventLoop", "ApusRegistry", "ApusMutator", "ApusValueCollector"]),
    tests("Unit/WebServerTests", ["ApusPrimitives", "ApusEventLoop", "ApusWebServer", "ApusMutator", httpTypes]),
    tests(
        "Unit/NodeTests",
        [
            "ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusHistory", "ApusWire", "ApusPeers", "ApusService",
            "ApusNodeCore", "ApusMutator", logging,
        ], exclude: ["Released"]),
    tests(
        "Unit/TaskHandlersTests",
        [
            "ApusCImages", "ApusPrimitives", "ApusTaskLedger", "ApusEventLoop", "ApusWebServer", "ApusWebClient",
            "ApusTaskExecution", "ApusTaskHandlers", "ApusMutator", httpTypes,
        ]),
    tests(
        "Unit/TracesTests",
        ["ApusPrimitives", "ApusTaskLedger", "ApusWebClient", "ApusService", "ApusTraces", httpTypes, logging]),
    tests("Unit/SQSTests", ["ApusPrimitives", "ApusWebServer", "ApusSQS", "ApusMutator", httpTypes]),
    tests(
        "Unit/HTTPAPITests",
        [
            "ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusHistory", "ApusWire", "ApusEventLoop",
            "ApusWebServer", "ApusService", "ApusAPIModel", "ApusAPIReports", "ApusHTTPAPI", "ApusMutator", httpTypes,
            logging,
        ], exclude: ["Golden", "Released"]),
    tests(
        "Unit/CommandTests",
        [
            "ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusEventLoop", "ApusSecurity", "ApusRegistry",
            "ApusWebServer", "ApusService", "ApusAPIModel", "ApusAPIReports", "ApusNodeHost", "ApusClientCommands",
            "ApusNodeCommand", httpTypes, arguments, logging,
        ], exclude: ["Released"]),
]

/// Whole clusters of real nodes in one process, on a virtual clock, network, disk and Redis.
let simulationTests: [Target] = [
    .target(
        name: "ApusSimulator",
        dependencies: [
            "ApusPrimitives", "ApusMembership", "ApusViews", "ApusTaskLedger", "ApusSchedules", "ApusHistory",
            "ApusWire", "ApusEventLoop", "ApusSecurity", "ApusJournal", "ApusPeers", "ApusRegistry", "ApusWebServer",
            "ApusTaskExecution", "ApusService", "ApusAPIModel", "ApusNodeCore", "ApusSQS", "ApusHTTPAPI", httpTypes,
            collections, logging,
        ], path: "Tests/Simulation/Simulator/Engine", swiftSettings: strict + [.unsafeFlags(["-enable-testing"])]),
    .executableTarget(
        name: "SimulatorRunner", dependencies: ["ApusPrimitives", "ApusSimulator", arguments],
        path: "Tests/Simulation/Simulator/Runner", swiftSettings: strict),
    tests(
        "Simulation/SimulationTests",
        [
            "ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusWire", "ApusEventLoop", "ApusJournal", "ApusPeers",
            "ApusRegistry", "ApusTaskExecution", "ApusService", "ApusNodeCore", "ApusSimulator", "ApusMutator",
        ]),
    // Features in combination, through the HTTP API.
    tests(
        "Simulation/FeatureTests",
        [
            "ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusService", "ApusNodeCore", "ApusSimulator",
            "ApusMutator",
        ]),
    // These need a debug build, because they use the node's internal declarations or count its operations.
    tests(
        "Simulation/WhiteBoxTests",
        [
            "ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusWire", "ApusService", "ApusNodeCore", "ApusSimulator",
            "ApusMutator", "ApusCOperationCounter",
        ]),
]

/// Clusters of real processes.
let clusterTests: [Target] = [
    tests(
        "Cluster/ProcessTests",
        [
            "ApusPrimitives", "ApusWire", "ApusDigests", "ApusEventLoop", "ApusSecurity", "ApusJournal", "ApusPeers",
            "ApusWebServer", "ApusService", "ApusAPIModel", "ApusAPIReports", "ApusTaskHandlers", "ApusClientCommands",
            "ApusNodeCore", "ApusNodeCommand", "apus", "Apus", "ApusTesting", "ApusNode", "ApusMutator", httpTypes,
            tracing,
            .product(name: "InMemoryTracing", package: "swift-distributed-tracing"),
        ], exclude: ["Released"])
]

/// The Swift library without a node. `ProcessTests/SwiftLibrary` has its tests with nodes.
let libraryTests: [Target] = [
    tests("Libraries/LibraryTests", ["Apus", "ApusTesting", "ApusMutator", logging])
]

/// Code that several tests share, and the Swift programs that Python tests run.
let testSupport: [Target] = [
    // Generates inputs for parsers, and scales property tests.
    .target(
        name: "ApusMutator", dependencies: ["ApusPrimitives"], path: "Tests/Support/Mutator", swiftSettings: strict),
    // Waits for values from callbacks.
    .target(name: "ApusValueCollector", path: "Tests/Support/ValueCollector", swiftSettings: strict),
    // Counts retains and allocations. Optimized, because all tests in its bundle call it for every retain.
    .target(name: "ApusCOperationCounter", path: "Tests/Support/OperationCounter", cSettings: [.unsafeFlags(["-O2"])]),
    .target(name: "ApusCSerialTests", path: "Tests/Support/SerialTests", publicHeadersPath: "."),
    .executableTarget(
        name: "ConformanceWorker", dependencies: ["Apus"], path: "Tests/Support/ConformanceWorker",
        swiftSettings: strict),
    .executableTarget(
        name: "InteropProgram", dependencies: ["Apus"], path: "Tests/Support/InteropProgram", swiftSettings: strict),
]

// MARK: - Package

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
    targets: Array(
        [c, core, io, server, cli, libraries, unitTests, simulationTests, clusterTests, libraryTests, testSupport]
            .joined())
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
