// swift-tools-version: 6.2
import PackageDescription

// A folder of Sources for each target; the target has "Apus" before it, since its name has to be the only one in all packages of a
// program. Each imports only those of earlier rows:
//
//     Primitives  Digests  Apus
//     ApusTesting  Membership  Views  TaskLedger  WorkStealing  Schedules  Past  EventLoop
//     Sealing
//     Wire  Service  Journal  Registry  TaskExecution  WebServer  WebClient
//     Peers  APIModel  TaskHandlers
//     APIReports  Node  Traces
//     HTTPAPI  Command
//     ApusNode  NodeCommand  Simulation
//     Program  Simulate
//
// Apus, ApusTesting and ApusNode are for programs of users, and alone products: a package that uses this one by its URL loads all that its products are made of.
// `swift build --product apus` knows the programs all the same.
//
// What each of them is: Sources/Apus/Documentation.docc/Development.md.

let strict: [SwiftSetting] = [
    .treatAllWarnings(as: .error),
    .enableUpcomingFeature("ExistentialAny"),
    .enableUpcomingFeature("InternalImportsByDefault"),
]

// Tools version 6.2 allows `unsafeFlags` in a package that others depend on by version.

/// Generates code for the whole target at once, so helper functions are not compiled again for each file. It makes large targets
/// with many async functions slower to build, so those do not use it.
let singleObject: [SwiftSetting] = [
    .unsafeFlags(["-Xfrontend", "-enable-single-module-llvm-emission"], .when(configuration: .release))
]

/// For targets that no task passes through. Optimizing them would only make the build longer.
let unoptimized: [SwiftSetting] = singleObject + [.unsafeFlags(["-Onone"], .when(configuration: .release))]

let httpTypes: Target.Dependency = .product(name: "HTTPTypes", package: "swift-http-types")
let logging: Target.Dependency = .product(name: "Logging", package: "swift-log")
let tracing: Target.Dependency = .product(name: "Tracing", package: "swift-distributed-tracing")
let arguments: Target.Dependency = .product(name: "ArgumentParser", package: "swift-argument-parser")
let collections: Target.Dependency = .product(name: "DequeModule", package: "swift-collections")

/// A target of ours: every one is compiled with the same strictness.
///
/// - Parameter folder: nil: as the target is called, without "Apus".
func room(
    _ name: String, in folder: String? = nil, _ dependencies: [Target.Dependency] = [], settings: [SwiftSetting] = []
) -> Target {
    .target(
        name: name, dependencies: dependencies, path: "Sources/" + (folder ?? String(name.dropFirst("Apus".count))),
        swiftSettings: strict + settings)
}

func tests(_ name: String, _ dependencies: [Target.Dependency], exclude: [String] = []) -> Target {
    .testTarget(name: name, dependencies: dependencies, exclude: exclude, swiftSettings: strict)
}

let package = Package(
    name: "Apus",
    platforms: [.macOS(.v15)],
    products: [
        .library(name: "Apus", targets: ["Apus"]), .library(name: "ApusTesting", targets: ["ApusTesting"]),
        .library(name: "ApusNode", targets: ["ApusNode"]),
    ],
    dependencies: [
        .package(url: "https://github.com/apple/swift-collections", from: "1.6.0"),
        .package(url: "https://github.com/apple/swift-http-types", from: "1.8.0"),
        .package(url: "https://github.com/apple/swift-log", from: "1.16.2"),
        .package(url: "https://github.com/apple/swift-distributed-tracing", from: "1.7.3"),
        .package(url: "https://github.com/apple/swift-argument-parser", from: "1.8.2"),
    ],
    targets: [
        .systemLibrary(name: "ApusCLibuv", path: "Sources/CLibuv"),
        .systemLibrary(name: "ApusCHiredis", path: "Sources/CHiredis"),
        .systemLibrary(name: "ApusCCurl", path: "Sources/CCurl"),
        .systemLibrary(name: "ApusCCrypto", path: "Sources/CCrypto"),
        // GLib's include paths come from pkg-config; libvips' own .pc asks for flags that the package manager prohibits.
        .systemLibrary(
            name: "ApusCVips", path: "Sources/CVips", pkgConfig: "gobject-2.0", providers: [.apt(["libvips-dev"])]),
        .target(name: "ApusCImages", dependencies: ["ApusCVips"], path: "Sources/CImages"),

        // Starts programs that end with the node.
        .target(name: "ApusCChild", path: "Sources/CChild"),

        // The dashboard's files, inside the program.
        .target(
            name: "ApusCDashboard", path: "Sources/CDashboard", exclude: ["page"], linkerSettings: [.linkedLibrary("z")]
        ),

        room("Apus", in: "Apus", [logging, tracing]),
        room("ApusTesting", in: "ApusTesting", ["Apus", logging]),

        room("ApusPrimitives"),
        room("ApusDigests", ["ApusCCrypto"]),

        room("ApusMembership", ["ApusPrimitives", collections], settings: singleObject),
        room("ApusViews", ["ApusPrimitives"], settings: singleObject),
        room("ApusTaskLedger", ["ApusPrimitives", collections]),
        room("ApusWorkStealing", ["ApusPrimitives", collections]),
        room("ApusSchedules", ["ApusPrimitives"]),
        room("ApusPast", ["ApusPrimitives"], settings: singleObject),

        room("ApusWire", ["ApusPrimitives", "ApusMembership", "ApusViews", "ApusTaskLedger"], settings: singleObject),
        room("ApusEventLoop", ["ApusPrimitives", "ApusCLibuv"]),
        room("ApusSealing", ["ApusPrimitives", "ApusDigests", "ApusEventLoop", "ApusCCrypto"], settings: singleObject),
        room("ApusJournal", ["ApusPrimitives", "ApusEventLoop"], settings: singleObject),
        room(
            "ApusRegistry", ["ApusPrimitives", "ApusEventLoop", "ApusSealing", "ApusCHiredis"], settings: singleObject),
        room("ApusWebServer", ["ApusPrimitives", "ApusEventLoop", httpTypes], settings: singleObject),
        room("ApusWebClient", ["ApusPrimitives", "ApusEventLoop", "ApusCCurl", httpTypes]),
        room("ApusPeers", ["ApusPrimitives", "ApusWire", "ApusEventLoop"], settings: singleObject),

        room("ApusTaskExecution", ["ApusPrimitives", "ApusTaskLedger"]),
        room(
            "ApusService", ["ApusPrimitives", "ApusPast", "ApusTaskLedger", "ApusViews", logging],
            settings: singleObject),
        room(
            "ApusNodeCore", in: "Node",
            [
                "ApusPrimitives", "ApusMembership", "ApusViews", "ApusTaskLedger", "ApusWorkStealing", "ApusSchedules",
                "ApusWire", "ApusJournal", "ApusPast",
                "ApusEventLoop", "ApusRegistry", "ApusPeers", "ApusSealing",
                "ApusTaskExecution", "ApusService", "ApusAPIModel", collections, logging,
            ]),

        // A whole cluster of real nodes in one process, on a virtual clock, network, disk and Redis.
        room(
            "ApusSimulation",
            [
                "ApusPrimitives", "ApusMembership", "ApusViews", "ApusTaskLedger", "ApusSchedules", "ApusWire",
                "ApusEventLoop", "ApusRegistry",
                "ApusPeers", "ApusSealing", "ApusPast",
                "ApusJournal", "ApusTaskExecution", "ApusService", "ApusAPIModel", "ApusNodeCore", "ApusHTTPAPI",
                collections, logging,
            ]),
        .executableTarget(
            name: "Simulate",
            dependencies: [
                "ApusPrimitives", "ApusSimulation", arguments,
            ], swiftSettings: strict),
        tests(
            "SimulationTests",
            [
                "ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusWire", "ApusEventLoop", "ApusRegistry",
                "ApusPeers", "ApusJournal",
                "ApusTaskExecution", "ApusService", "ApusNodeCore", "ApusSimulation", "ApusMutator",
            ]),
        // Features in combination, through the HTTP API of a simulated cluster.
        tests(
            "FeatureTests",
            ["ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusService", "ApusNodeCore", "ApusSimulation"]),

        room(
            "ApusTaskHandlers",
            [
                "ApusPrimitives", "ApusEventLoop", "ApusTaskLedger", "ApusWire", "ApusTaskExecution",
                "ApusService",
                "ApusWebClient", "ApusDigests",
                "ApusCImages",
                "ApusCChild", httpTypes, logging,
            ]),
        room(
            "ApusAPIModel", ["ApusPrimitives", "ApusPast", "ApusTaskLedger", "ApusViews", "ApusService"],
            settings: singleObject),
        room(
            "ApusAPIReports",
            ["ApusPrimitives", "ApusPast", "ApusTaskLedger", "ApusViews", "ApusService", "ApusAPIModel"],
            settings: unoptimized),
        room(
            "ApusHTTPAPI",
            [
                "ApusPrimitives", "ApusDigests", "ApusTaskLedger", "ApusViews", "ApusSchedules", "ApusEventLoop",
                "ApusWebServer", "ApusService", "ApusTaskExecution",
                "ApusAPIModel", "ApusAPIReports", "ApusCDashboard", "ApusSealing", "ApusPast",
                httpTypes,
                logging,
            ]),
        room(
            "ApusTraces", ["ApusPrimitives", "ApusTaskLedger", "ApusWebClient", "ApusAPIModel", httpTypes, logging]),
        tests(
            "TracesTests",
            ["ApusPrimitives", "ApusTaskLedger", "ApusWebClient", "ApusAPIModel", "ApusTraces", httpTypes, logging]),
        // A node inside of a program of a user.
        room(
            "ApusNode", in: "ApusNode",
            [
                "Apus", "ApusPrimitives", "ApusTaskLedger", "ApusEventLoop", "ApusRegistry", "ApusTaskExecution",
                "ApusService",
                "ApusAPIModel", "ApusNodeCore", "ApusHTTPAPI", "ApusSealing", logging,
            ]),
        room(
            "ApusCommand",
            [
                "ApusPrimitives", "ApusTaskLedger", "ApusEventLoop", "ApusService", "ApusAPIModel", "ApusAPIReports",
                "ApusWebClient", "ApusTaskHandlers", "ApusSealing", httpTypes, arguments, logging,
            ], settings: unoptimized),
        room(
            "ApusNodeCommand",
            [
                "ApusCommand",
                "ApusPrimitives", "ApusTaskLedger", "ApusEventLoop", "ApusJournal", "ApusService", "ApusAPIModel",
                "ApusRegistry", "ApusTaskExecution", "ApusNodeCore",
                "ApusWebServer", "ApusWebClient", "ApusHTTPAPI", "ApusTaskHandlers", "ApusTraces", "ApusCChild",
                "ApusSealing",
                httpTypes, arguments, logging,
            ], settings: unoptimized),
        .executableTarget(
            name: "apus", dependencies: ["ApusNodeCommand"], path: "Sources/Program", swiftSettings: strict),
        tests(
            "CommandTests",
            [
                "ApusPrimitives", "ApusEventLoop", "ApusWebServer", "ApusAPIModel", "ApusRegistry", "ApusService",
                "ApusCommand", "ApusNodeCommand", "ApusAPIReports", "ApusSealing",
                httpTypes,
                arguments, logging,
            ], exclude: ["Released"]),
        tests(
            "ProcessTests",
            [
                "ApusPrimitives", "ApusDigests", "ApusEventLoop", "ApusWire", "ApusJournal", "ApusPeers",
                "ApusWebServer",
                "ApusAPIModel", "ApusAPIReports", "ApusSealing", "ApusCommand", "ApusNodeCommand", "apus", "Apus",
                "ApusTesting", "ApusNode",
                httpTypes, tracing, .product(name: "InMemoryTracing", package: "swift-distributed-tracing"),
            ], exclude: ["Released"]),
        tests(
            "HTTPAPITests",
            [
                "ApusPrimitives", "ApusTaskLedger", "ApusViews", "ApusEventLoop", "ApusWebServer", "ApusService",
                "ApusAPIModel", "ApusAPIReports", "ApusHTTPAPI", "ApusPast",
                httpTypes,
                logging, "ApusMutator",
            ], exclude: ["Golden", "Released"]),

        // Test support: generates inputs for parsers, and scales property tests.
        .target(name: "ApusMutator", dependencies: ["ApusPrimitives"], path: "Tests/Mutator", swiftSettings: strict),
        tests("PrimitivesTests", ["ApusPrimitives", "ApusMutator"]),
        tests("DigestsTests", ["ApusDigests"]),
        tests("SealingTests", ["ApusPrimitives", "ApusEventLoop", "ApusSealing"]),
        tests(
            "WebServerTests",
            ["ApusPrimitives", "ApusEventLoop", "ApusWebServer", httpTypes, "ApusMutator"]),
        tests("MembershipTests", ["ApusPrimitives", "ApusMembership"]),
        tests("ViewsTests", ["ApusPrimitives", "ApusViews", "ApusMutator"]),
        tests("TaskLedgerTests", ["ApusPrimitives", "ApusTaskLedger", "ApusMutator", collections]),
        tests("WorkStealingTests", ["ApusPrimitives", "ApusWorkStealing"]),
        tests("PastTests", ["ApusPrimitives", "ApusPast", "ApusMutator"]),
        tests("SchedulesTests", ["ApusPrimitives", "ApusSchedules", "ApusMutator"]),
        tests(
            "WireTests",
            ["ApusPrimitives", "ApusMembership", "ApusViews", "ApusTaskLedger", "ApusWire", "ApusMutator"],
            exclude: ["Formats"]),
        tests("EventLoopTests", ["ApusPrimitives", "ApusEventLoop"]),
        tests(
            "NodeTests",
            [
                "ApusPrimitives", "ApusViews", "ApusTaskLedger", "ApusWire", "ApusService", "ApusPeers", "ApusNodeCore",
                logging, "ApusMutator",
            ]),
        tests("JournalTests", ["ApusPrimitives", "ApusEventLoop", "ApusJournal", "ApusMutator"]),
        tests("RegistryTests", ["ApusPrimitives", "ApusEventLoop", "ApusRegistry", "ApusMutator"]),
        tests(
            "TaskHandlersTests",
            [
                "ApusTaskHandlers", "ApusTaskExecution", "ApusTaskLedger", "ApusPrimitives", "ApusEventLoop",
                "ApusWebServer", "ApusWebClient",
                "ApusCImages", httpTypes, "ApusMutator",
            ]),
        tests(
            "PeersTests", ["ApusPrimitives", "ApusWire", "ApusEventLoop", "ApusPeers", "ApusSealing", "ApusMutator"]),
    ]
)

// One target of tests and what it needs, so that an edit is tested within seconds: see `scripts/test --filter`.
if let only = Context.environment["APUS_ONLY"] {
    var needed: Set<String> = []
    var rest = [only]
    while let name = rest.popLast() {
        guard let target = package.targets.first(where: { $0.name == name }), needed.insert(name).inserted else {
            continue
        }
        for case .byNameItem(let other, _) in target.dependencies { rest.append(other) }
    }
    package.targets.removeAll { !needed.contains($0.name) }
    package.products = []
}
