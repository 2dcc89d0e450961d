#include "Dashboard.h"

// The files are embedded so that the binary can serve the dashboard without its sources. Each file in `page` is listed
// twice below; a test compares the list with the directory.

// #embed is standard in C23, and the compiler reports it as an extension in earlier language modes.
#pragma clang diagnostic ignored "-Wc23-extensions"

static const unsigned char actions_js[] = {
#embed "page/actions.js"
};
static const unsigned char activity_js[] = {
#embed "page/activity.js"
};
static const unsigned char alerts_js[] = {
#embed "page/alerts.js"
};
static const unsigned char api_js[] = {
#embed "page/api.js"
};
static const unsigned char app_js[] = {
#embed "page/app.js"
};
static const unsigned char approvals_js[] = {
#embed "page/approvals.js"
};
static const unsigned char attempts_js[] = {
#embed "page/attempts.js"
};
static const unsigned char common_js[] = {
#embed "page/common.js"
};
static const unsigned char components_js[] = {
#embed "page/components.js"
};
static const unsigned char dom_js[] = {
#embed "page/dom.js"
};
static const unsigned char errors_js[] = {
#embed "page/errors.js"
};
static const unsigned char failover_js[] = {
#embed "page/failover.js"
};
static const unsigned char filters_js[] = {
#embed "page/filters.js"
};
static const unsigned char format_js[] = {
#embed "page/format.js"
};
static const unsigned char graph_js[] = {
#embed "page/graph.js"
};
static const unsigned char header_js[] = {
#embed "page/header.js"
};
static const unsigned char history_js[] = {
#embed "page/history.js"
};
static const unsigned char icon_svg[] = {
#embed "page/icon.svg"
};
static const unsigned char index_html[] = {
#embed "page/index.html"
};
static const unsigned char json_js[] = {
#embed "page/json.js"
};
static const unsigned char list_js[] = {
#embed "page/list.js"
};
static const unsigned char login_js[] = {
#embed "page/login.js"
};
static const unsigned char names_js[] = {
#embed "page/names.js"
};
static const unsigned char nodes_js[] = {
#embed "page/nodes.js"
};
static const unsigned char overview_js[] = {
#embed "page/overview.js"
};
static const unsigned char pages_css[] = {
#embed "page/pages.css"
};
static const unsigned char plot_js[] = {
#embed "page/plot.js"
};
static const unsigned char queues_js[] = {
#embed "page/queues.js"
};
static const unsigned char replicas_js[] = {
#embed "page/replicas.js"
};
static const unsigned char schedules_js[] = {
#embed "page/schedules.js"
};
static const unsigned char sources_js[] = {
#embed "page/sources.js"
};
static const unsigned char sqs_js[] = {
#embed "page/sqs.js"
};
static const unsigned char state_js[] = {
#embed "page/state.js"
};
static const unsigned char status_js[] = {
#embed "page/status.js"
};
static const unsigned char steps_js[] = {
#embed "page/steps.js"
};
static const unsigned char stepstore_js[] = {
#embed "page/stepstore.js"
};
static const unsigned char stream_js[] = {
#embed "page/stream.js"
};
static const unsigned char style_css[] = {
#embed "page/style.css"
};
static const unsigned char submit_js[] = {
#embed "page/submit.js"
};
static const unsigned char table_js[] = {
#embed "page/table.js"
};
static const unsigned char task_js[] = {
#embed "page/task.js"
};
static const unsigned char tasks_js[] = {
#embed "page/tasks.js"
};
static const unsigned char timerange_js[] = {
#embed "page/timerange.js"
};
static const unsigned char topics_js[] = {
#embed "page/topics.js"
};
static const unsigned char types_js[] = {
#embed "page/types.js"
};
static const unsigned char workers_js[] = {
#embed "page/workers.js"
};
static const unsigned char workflows_js[] = {
#embed "page/workflows.js"
};

static const struct dashboard_file files[] = {
    {"actions.js", actions_js, sizeof actions_js},
    {"activity.js", activity_js, sizeof activity_js},
    {"alerts.js", alerts_js, sizeof alerts_js},
    {"api.js", api_js, sizeof api_js},
    {"app.js", app_js, sizeof app_js},
    {"approvals.js", approvals_js, sizeof approvals_js},
    {"attempts.js", attempts_js, sizeof attempts_js},
    {"common.js", common_js, sizeof common_js},
    {"components.js", components_js, sizeof components_js},
    {"dom.js", dom_js, sizeof dom_js},
    {"errors.js", errors_js, sizeof errors_js},
    {"failover.js", failover_js, sizeof failover_js},
    {"filters.js", filters_js, sizeof filters_js},
    {"format.js", format_js, sizeof format_js},
    {"graph.js", graph_js, sizeof graph_js},
    {"header.js", header_js, sizeof header_js},
    {"history.js", history_js, sizeof history_js},
    {"icon.svg", icon_svg, sizeof icon_svg},
    {"index.html", index_html, sizeof index_html},
    {"json.js", json_js, sizeof json_js},
    {"list.js", list_js, sizeof list_js},
    {"login.js", login_js, sizeof login_js},
    {"names.js", names_js, sizeof names_js},
    {"nodes.js", nodes_js, sizeof nodes_js},
    {"overview.js", overview_js, sizeof overview_js},
    {"pages.css", pages_css, sizeof pages_css},
    {"plot.js", plot_js, sizeof plot_js},
    {"queues.js", queues_js, sizeof queues_js},
    {"replicas.js", replicas_js, sizeof replicas_js},
    {"schedules.js", schedules_js, sizeof schedules_js},
    {"sources.js", sources_js, sizeof sources_js},
    {"sqs.js", sqs_js, sizeof sqs_js},
    {"state.js", state_js, sizeof state_js},
    {"status.js", status_js, sizeof status_js},
    {"steps.js", steps_js, sizeof steps_js},
    {"stepstore.js", stepstore_js, sizeof stepstore_js},
    {"stream.js", stream_js, sizeof stream_js},
    {"style.css", style_css, sizeof style_css},
    {"submit.js", submit_js, sizeof submit_js},
    {"table.js", table_js, sizeof table_js},
    {"task.js", task_js, sizeof task_js},
    {"tasks.js", tasks_js, sizeof tasks_js},
    {"timerange.js", timerange_js, sizeof timerange_js},
    {"topics.js", topics_js, sizeof topics_js},
    {"types.js", types_js, sizeof types_js},
    {"workers.js", workers_js, sizeof workers_js},
    {"workflows.js", workflows_js, sizeof workflows_js},
};

const struct dashboard_file *dashboard_file_at(size_t index) {
    return index < sizeof files / sizeof *files ? &files[index] : NULL;
}
