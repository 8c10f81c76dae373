#include "site/choice.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

#include "protocol/frame.h"

// A thread of this name sees the real addresses of its host; see intercept/view/addresses.
#define HOST_VIEW "lampause-host"

// names_provider reports whether a list such as "tcp,net" has the core provider of an offer.
static bool names_provider(const char *list, const struct fi_info *offer) {
  const char *name = offer->fabric_attr->prov_name;
  const size_t length = strcspn(name, ";");
  for (const char *at = list; *at; at += strcspn(at, ","), at += *at == ',') {
    if (strcspn(at, ",") == length && strncmp(at, name, length) == 0) return true;
  }
  return false;
}

static struct fi_info *list_offers(const struct site_library *library) {
  struct fi_info *hints = allocated(library->dupinfo(NULL));
  struct fi_info *offers = NULL;
  hints->caps = FI_MSG | FI_TAGGED | (getenv("LAM_FABRIC_ONE_NODE") ? 0 : FI_LOCAL_COMM | FI_REMOTE_COMM);
  hints->mode = FI_CONTEXT | FI_CONTEXT2;
  hints->ep_attr->type = FI_EP_RDM;
  hints->ep_attr->max_msg_size = DIRECT_CHUNK;
  hints->domain_attr->threading = FI_THREAD_DOMAIN;
  hints->domain_attr->data_progress = FI_PROGRESS_MANUAL;
  hints->domain_attr->resource_mgmt = FI_RM_ENABLED;
  hints->domain_attr->mr_mode = FI_MR_LOCAL | FI_MR_ALLOCATED | FI_MR_PROV_KEY | FI_MR_VIRT_ADDR | FI_MR_ENDPOINT;
  // Before 1.18 efa does not read remote memory on its older devices.
  library->getinfo((uint32_t)smaller(library->version(), FI_VERSION(1, 18)), NULL, NULL, 0, hints, &offers);
  library->freeinfo(hints);
  return offers;
}

// is_last_resort: libfabric lists some of these before verbs or tcp, though they are slower or harder to close.
static bool is_last_resort(const struct fi_info *offer) {
  return names_provider("psm3,ucx,udp,sockets,usnic", offer) || strstr(offer->fabric_attr->prov_name, "ofi_rxd") ||
         offer->addr_format == FI_SOCKADDR_IN6;
}

// is_checked keeps a node from taking another provider than the job's check has, which no peer would understand.
static bool is_checked(const struct fi_info *offer) {
  const char *checked = getenv("LAM_FABRIC_CHECKED");
  return !checked || !*checked || strcmp(checked, offer->fabric_attr->prov_name) == 0;
}

static bool is_other_adapter(const struct fi_info *first, const struct fi_info *previous, const struct fi_info *offer) {
  return strcmp(offer->fabric_attr->prov_name, first->fabric_attr->prov_name) == 0 &&
         strcmp(offer->domain_attr->name, first->domain_attr->name) != 0 &&
         strcmp(offer->domain_attr->name, previous->domain_attr->name) != 0;
}

// spread_over_adapters gives the ranks of a node different adapters, where all of them are in one network.
static const struct fi_info *spread_over_adapters(const struct fi_info *first) {
  const struct fi_info *adapters[32] = {first};
  size_t count = 1;
  if (!names_provider("cxi,efa,opx", first)) return first;
  for (const struct fi_info *offer = first->next; offer && count < COUNT(adapters); offer = offer->next) {
    if (is_other_adapter(first, adapters[count - 1], offer)) adapters[count++] = offer;
  }
  const char *turn = getenv("LAM_FABRIC_TURN");
  return adapters[(turn ? strtoul(turn, NULL, 10) : 0) % count];
}

static struct fi_info *choose_offer(const struct site_library *library) {
  struct fi_info *offers = list_offers(library);
  if (!offers) return NULL;
  const struct fi_info *best = offers;
  while (best && (!is_checked(best) || is_last_resort(best))) best = best->next;
  for (const struct fi_info *offer = offers; offer && !best; offer = offer->next)
    best = is_checked(offer) ? offer : NULL;
  struct fi_info *chosen = best ? library->dupinfo(spread_over_adapters(best)) : NULL;
  library->freeinfo(offers);
  return chosen;
}

// choose_on_host: adapters are found by the addresses of the present host, but sockets need those of the pod.
static struct fi_info *choose_on_host(const struct site_library *library) {
  char name[16] = "";
  prctl(PR_GET_NAME, name);
  prctl(PR_SET_NAME, HOST_VIEW);
  struct fi_info *chosen = choose_offer(library);
  prctl(PR_SET_NAME, name);
  if (!chosen || !names_provider("tcp,net,udp,sockets", chosen)) return chosen;
  library->freeinfo(chosen);
  return choose_offer(library);
}

struct fi_info *choose_provider(const struct site_library *library, const char **problem) {
  static char text[512];
  // The library reads FI_PROVIDER once, and MPI has to find "lam" there. No provider has that name.
  const char *wanted = getenv("LAM_FABRIC_PROVIDER");
  char *for_mpi = allocated(strdup(getenv("FI_PROVIDER") ?: "lam"));
  setenv("FI_PROVIDER", wanted ?: "^lam", 1);
  struct fi_info *chosen = choose_on_host(library);
  setenv("FI_PROVIDER", for_mpi, 1);
  free(for_mpi);
  const char *checked = getenv("LAM_FABRIC_CHECKED");
  if (checked && *checked) {
    (void)snprintf(text, sizeof text, "%s lacks the provider %s on this node", library->path, checked);
  } else {
    (void)snprintf(text, sizeof text, "%s has no provider for reliable messages between nodes%s%s", library->path,
                   wanted ? " for FI_PROVIDER=" : "", wanted ?: "");
  }
  *problem = text;
  return chosen;
}
