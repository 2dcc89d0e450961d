import ApusAPIModel
import ApusAPIReports
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Schedules on real nodes. Each firing creates exactly one task, even if a node crashes.
    @Suite(.secondTier) struct Schedules {
        private func putSchedule(_ node: TestNode, _ name: String, _ body: String) async throws -> ScheduleDocument {
            try await node.send(.put, "/api/schedules/\(name)", body: body).decodeSuccessBody(as: ScheduleDocument.self)
        }

        private func fetchSchedule(_ node: TestNode, _ name: String) async throws -> ScheduleDocument {
            try await node.get("/api/schedules/\(name)", as: ScheduleDocument.self)
        }

        /// Returns the schedule's tasks, sorted by their scheduled time.
        private func scheduledTasks(_ node: TestNode, _ name: String) async throws -> [TaskDocument] {
            let page = try await node.get("/api/tasks?schedule=\(name)&limit=1000", as: TaskListDocument.self)
            #expect(page.missing.isEmpty)
            #expect(page.tasks.allSatisfy { $0.schedule == name && $0.scheduledFor != nil })
            return page.tasks.sorted { scheduledSecond($0) < scheduledSecond($1) }
        }

        private func scheduledSecond(_ task: TaskDocument) -> Int64 { (task.scheduledFor?.milliseconds ?? 0) / 1000 }
        private var now: Int64 { Int64(Date.now.timeIntervalSince1970) }

        private static let withoutRedis: LocalCluster.Options = {
            var options = LocalCluster.Options()
            // Without Redis, finished tasks stay in the ledgers and appear in listings.
            options.hasRedis = false
            return options
        }()

        @Test func eachFiringCreatesOneTaskDespiteHomeNodeCrash() async throws {
            try await LocalCluster.run(Self.withoutRedis) { cluster in
                let body =
                    #"{"cron": "* * * * * *", "overlap": "queue", "catch_up": "all", "task": {"task_type": "noop", "priority": 7}}"#
                let created = try await cluster.nodes[0].send(.put, "/api/schedules/tick", body: body)
                #expect(created.status == 201)
                #expect(try await cluster.nodes[0].send(.put, "/api/schedules/tick", body: body).status == 200)
                try await cluster.waitUntil("the schedule fires") {
                    try await self.fetchSchedule(cluster.nodes[1], "tick").recent.count >= 3
                }

                let home = try await fetchSchedule(cluster.nodes[2], "tick").home
                let victim = try #require(cluster.nodes.first { $0.name == home })
                let others = cluster.nodes.filter { $0.name != home }
                let killedAt = now
                try await victim.kill()
                try await cluster.awaitHealthy(others, within: .seconds(10))
                try await cluster.waitUntil("the schedule fires at its next home") {
                    let schedule = try await self.fetchSchedule(others[1], "tick")
                    return schedule.home != home
                        && schedule.recent.contains { $0.time.milliseconds / 1000 > killedAt + 3 }
                }
                #expect(try await others[0].send(.delete, "/api/schedules/tick").status == 204)
                let deletedAt = now
                #expect(try await others[0].send(.delete, "/api/schedules/tick").status == 404)
                try await cluster.waitUntil("the other node knows that the schedule is deleted") {
                    try await others[1].send(.get, "/api/schedules/tick").status == 404
                }
                try await cluster.waitUntil("the schedule has fired a few more times and every task has finished") {
                    guard self.now > deletedAt + 3 else { return false }
                    return try await self.scheduledTasks(others[0], "tick").allSatisfy { $0.status == "completed" }
                }
                let found = try await scheduledTasks(others[0], "tick")
                let times = found.map(scheduledSecond)
                let first = try #require(times.first)
                let last = try #require(times.last)
                #expect(times == Array(first...last), "one firing per second")
                #expect(last <= deletedAt && last > killedAt + 3)
                #expect(found.allSatisfy { $0.priority == 7 && $0.orderingKey == nil && $0.idempotencyKey == nil })
                #expect(try await scheduledTasks(others[1], "tick").map(\.id) == found.map(\.id))
                let delays = found.map { $0.createdAt.milliseconds - ($0.scheduledFor?.milliseconds ?? 0) }
                reportMeasurement(
                    "\(found.count) firings, a second apart, their home killed: submitted late by "
                        + "\(delays.sorted()[delays.count / 2]) ms in the median, \(delays.max() ?? 0) ms at worst")
            }
        }

        @Test func overlapPolicyIsAppliedAndPauseStopsFirings() async throws {
            try await LocalCluster.run(Self.withoutRedis) { cluster in
                let (first, second) = (cluster.nodes[0], cluster.nodes[1])
                func body(_ overlap: String, paused: Bool = false) -> String {
                    #"{"interval": 1, "overlap": "\#(overlap)", "paused": \#(paused), "task": {"task_type": "sleep", "payload": {"milliseconds": 2500}}}"#
                }
                for overlap in ["skip", "replace", "queue"] { _ = try await putSchedule(first, overlap, body(overlap)) }
                try await cluster.waitUntil("each schedule has fired several times") {
                    for overlap in ["skip", "replace", "queue"] {
                        guard try await self.fetchSchedule(second, overlap).recent.count >= 7 else { return false }
                    }
                    return true
                }
                let skipping = try await fetchSchedule(second, "skip").recent
                #expect(skipping.contains { $0.outcome == "left_out" } && skipping.contains { $0.outcome == "fired" })
                let fired = Set(skipping.filter { $0.outcome == "fired" }.map(\.taskID))
                #expect(
                    skipping.filter { $0.outcome == "left_out" }.dropLast(3).allSatisfy { fired.contains($0.taskID) })
                for overlap in ["replace", "queue"] {
                    #expect(try await fetchSchedule(second, overlap).recent.allSatisfy { $0.outcome == "fired" })
                }
                for overlap in ["skip", "replace", "queue"] {
                    let paused = try await putSchedule(second, overlap, body(overlap, paused: true))
                    #expect(paused.isPaused && paused.next.isEmpty)
                }
                let counts = try await [
                    scheduledTasks(first, "skip").count, scheduledTasks(first, "replace").count,
                    scheduledTasks(first, "queue").count,
                ]
                for id in try await scheduledTasks(first, "queue").filter({ $0.status == "blocked" }).map(\.id) {
                    _ = try await second.send(.delete, "/api/tasks/\(id)")
                }
                try await cluster.waitUntil("all tasks have finished") {
                    for overlap in ["skip", "replace", "queue"] {
                        let open = try await self.scheduledTasks(second, overlap).contains { $0.finishedAt == nil }
                        if open { return false }
                    }
                    return true
                }
                for (overlap, count) in zip(["skip", "replace", "queue"], counts) {
                    let tasks = try await scheduledTasks(second, overlap)
                    #expect(tasks.count == count, "\(overlap) does not fire while paused")
                    let ran = tasks.filter { $0.startedAt != nil }.sorted {
                        ($0.startedAt?.milliseconds ?? 0) < ($1.startedAt?.milliseconds ?? 0)
                    }
                    for (one, next) in zip(ran, ran.dropFirst()) {
                        let end = try #require(one.finishedAt).milliseconds
                        #expect(try #require(next.startedAt).milliseconds >= end - 2, "one at a time: \(overlap)")
                    }
                }
                #expect(try await scheduledTasks(second, "replace").contains { $0.status == "cancelled" })
                #expect(try await scheduledTasks(second, "skip").allSatisfy { $0.status == "completed" })
            }
        }

        @Test func manySchedulesFireEverySecondAcrossNodes() async throws {
            try await LocalCluster.run(Self.withoutRedis) { cluster in
                let count = 100
                for number in 0..<count {
                    let body = #"{"interval": 1, "overlap": "queue", "task": {"task_type": "noop"}}"#
                    _ = try await putSchedule(cluster.nodes[number % 3], "s\(number)", body)
                }
                try await cluster.waitUntil("each schedule has fired ten times") {
                    let all = try await cluster.nodes[0].get("/api/schedules", as: SchedulesDocument.self).schedules
                    return all.count == count && all.allSatisfy { $0.recent.count == 10 }
                }
                let all = try await cluster.nodes[1].get("/api/schedules", as: SchedulesDocument.self).schedules
                #expect(Set(all.compactMap(\.home)).count > 1, "the schedules have several homes")
                var delays: [Int64] = []
                for schedule in all {
                    let firings = schedule.recent.reversed()
                    for (one, next) in zip(firings, firings.dropFirst()) {
                        #expect(next.time.milliseconds - one.time.milliseconds == 1000)
                    }
                    delays += firings.map { $0.taskID.createdAt.milliseconds - $0.time.milliseconds }
                }
                delays.sort()
                reportMeasurement(
                    "\(count) schedules, each every second, on three nodes: submitted late by \(delays[delays.count / 2]) ms in "
                        + "the median, \(delays[delays.count * 99 / 100]) ms at 99 %, \(delays.last ?? 0) ms at worst")
            }
        }

        @Test func commandsCreateListPauseAndDeleteSchedules() async throws {
            try await LocalCluster.run(Self.withoutRedis) { cluster in
                func apus(_ arguments: String...) async throws -> (code: Int32, output: String) {
                    try await Binary.run(
                        arguments + ["--node", cluster.nodes[1].url], home: cluster.nodes[1].dataDirectory + "-home")
                }
                let set = try await apus(
                    "schedule", "set", "report", "--cron", "0 9 * * 1-5", "--time-zone", "Europe/Zurich", "echo", "[1]")
                #expect(
                    set.code == 0 && set.output.contains("Schedule report created: echo, 0 9 * * 1-5 Europe/Zurich"),
                    "\(set.output)")
                #expect(try await apus("schedule", "pause", "report").output.contains("paused"))
                let shown = try await fetchSchedule(cluster.nodes[0], "report")
                #expect(shown.isPaused && shown.task.payload?.text == "[1]")
                #expect(try await apus("schedule", "resume", "report").code == 0)
                let list = try await apus("schedule", "list").output
                #expect(list.contains("report") && list.contains(":00:00.000 "), "\(list)")
                let invalid = try await apus(
                    "schedule", "set", "odd", "--cron", "0 9 * * *", "--time-zone", "Mars/Olympus", "echo")
                #expect(invalid.code != 0 && invalid.output.contains("Mars/Olympus"), "\(invalid.output)")
                #expect(try await apus("schedule", "delete", "report").output.contains("deleted"))
                #expect(try await apus("schedule", "get", "report").code != 0)
            }
        }
    }
}
