// fi_getinfo(3): what the provider offers.
#include <stdlib.h>
#include <string.h>

#include "base/settings.h"
#include "ofi/ofi.h"

#define ON_REQUEST (FI_MSG | FI_TAGGED | FI_RMA | FI_ATOMIC | FI_DIRECTED_RECV)
#define REACH (FI_LOCAL_COMM | FI_REMOTE_COMM)
#define ALWAYS (FI_SEND | FI_RECV | FI_READ | FI_WRITE | FI_REMOTE_READ | FI_REMOTE_WRITE | FI_MULTI_RECV | REACH)
#define ORDER                                                                                                      \
  (FI_ORDER_SAS | FI_ORDER_SAW | FI_ORDER_RAR | FI_ORDER_RAW | FI_ORDER_WAR | FI_ORDER_WAW | FI_ORDER_ATOMIC_RAR | \
   FI_ORDER_ATOMIC_RAW | FI_ORDER_ATOMIC_WAR | FI_ORDER_ATOMIC_WAW)

enum {
  PLENTY = 65536,     // for limits that the provider does not have
  GROWTH_ROOM = 256,  // zeros behind each struct: an MPI built with newer headers reads further fields
  MR_BASIC = 1,       // the modes of registration before libfabric 1.5
  MR_SCALABLE = 2,
};

static void *copy_struct(const void *from, size_t size) {
  void *copy = allocate(size + GROWTH_ROOM, 0);
  return from ? memcpy(copy, from, size) : copy;
}

static char *copy_text(const char *text) { return text ? allocated(strdup(text)) : NULL; }

struct fi_info *info_copy(const struct fi_info *info) {
  struct fi_info *copy = copy_struct(info, sizeof *copy);
  copy->next = NULL;
  copy->nic = NULL;
  if (copy->src_addr) copy->src_addr = copy_struct(copy->src_addr, copy->src_addrlen);
  if (copy->dest_addr) copy->dest_addr = copy_struct(copy->dest_addr, copy->dest_addrlen);
  copy->tx_attr = copy_struct(copy->tx_attr, sizeof *copy->tx_attr);
  copy->rx_attr = copy_struct(copy->rx_attr, sizeof *copy->rx_attr);
  copy->ep_attr = copy_struct(copy->ep_attr, sizeof *copy->ep_attr);
  copy->domain_attr = copy_struct(copy->domain_attr, sizeof *copy->domain_attr);
  copy->fabric_attr = copy_struct(copy->fabric_attr, sizeof *copy->fabric_attr);
  copy->domain_attr->name = copy_text(copy->domain_attr->name);
  copy->fabric_attr->name = copy_text(copy->fabric_attr->name);
  copy->fabric_attr->prov_name = copy_text(copy->fabric_attr->prov_name);
  return copy;
}

void info_free(struct fi_info *info) {
  while (info) {
    struct fi_info *next = info->next;
    if (info->domain_attr) free(info->domain_attr->name);
    if (info->fabric_attr) {
      free(info->fabric_attr->name);
      free(info->fabric_attr->prov_name);
    }
    void *const parts[] = {info->src_addr, info->dest_addr,   info->tx_attr,     info->rx_attr,
                           info->ep_attr,  info->domain_attr, info->fabric_attr, info};
    for (size_t i = 0; i < COUNT(parts); i++) free(parts[i]);
    info = next;
  }
}

static bool satisfiable(const struct fi_info *hints) {
  const char *provider = hints->fabric_attr->prov_name;
  const struct fi_tx_attr *transmit = hints->tx_attr;
  const struct fi_domain_attr *domain = hints->domain_attr;
  if (provider && strcmp(provider, PROVIDER_NAME) != 0) return false;
  if (hints->caps & ~(ON_REQUEST | ALWAYS | FI_REMOTE_CQ_DATA) || hints->addr_format != FI_FORMAT_UNSPEC) return false;
  if (hints->ep_attr->type != FI_EP_UNSPEC && hints->ep_attr->type != FI_EP_RDM) return false;
  if (transmit->msg_order & ~ORDER || transmit->comp_order || transmit->inject_size > INJECT_LIMIT) return false;
  if (transmit->iov_limit > SPAN_PARTS || hints->rx_attr->iov_limit > SPAN_PARTS || transmit->rma_iov_limit > 1)
    return false;
  return domain->mr_mode != MR_BASIC && domain->cq_data_size <= sizeof(uint64_t) && domain->max_ep_tx_ctx <= 1;
}

static struct fi_domain_attr domain_for(const struct fi_domain_attr *wanted) {
  return (struct fi_domain_attr){
      .name = copy_text(PROVIDER_NAME),
      .threading = wanted->threading ? wanted->threading : FI_THREAD_SAFE,
      .control_progress = wanted->control_progress ? wanted->control_progress : FI_PROGRESS_AUTO,
      .data_progress = wanted->data_progress ? wanted->data_progress : FI_PROGRESS_MANUAL,
      .resource_mgmt = FI_RM_ENABLED,
      .av_type = wanted->av_type ? wanted->av_type : FI_AV_TABLE,
      .mr_mode = wanted->mr_mode == MR_SCALABLE ? MR_SCALABLE : 0,
      .mr_key_size = sizeof(uint64_t),
      .cq_data_size = sizeof(uint64_t),
      .cq_cnt = PLENTY,
      .ep_cnt = PLENTY,
      .tx_ctx_cnt = PLENTY,
      .rx_ctx_cnt = PLENTY,
      .max_ep_tx_ctx = 1,
      .max_ep_rx_ctx = 1,
      .cntr_cnt = PLENTY,
      .mr_iov_limit = 1,
      .caps = REACH,
      .mr_cnt = PLENTY,
  };
}

static struct fi_info *offer_for(const struct fi_info *hints, uint32_t version) {
  struct fi_info *info = info_copy(NULL);
  info->caps = (hints->caps ? hints->caps : ON_REQUEST) | ALWAYS;
  *info->tx_attr = (struct fi_tx_attr){
      .caps = info->caps,
      .op_flags = hints->tx_attr->op_flags,
      .msg_order = ORDER,
      .inject_size = INJECT_LIMIT,
      .size = PLENTY,
      .iov_limit = SPAN_PARTS,
      .rma_iov_limit = 1,
  };
  *info->rx_attr = (struct fi_rx_attr){
      .caps = info->caps,
      .op_flags = hints->rx_attr->op_flags,
      .msg_order = ORDER,
      .size = PLENTY,
      .iov_limit = SPAN_PARTS,
  };
  *info->ep_attr = (struct fi_ep_attr){
      .type = FI_EP_RDM,
      .protocol_version = PROTOCOL_VERSION,
      .max_msg_size = LONGEST_MESSAGE,
      .max_order_raw_size = LONGEST_MESSAGE,
      .max_order_war_size = EAGER_LIMIT,
      .max_order_waw_size = LONGEST_MESSAGE,
      .mem_tag_format =
          hints->ep_attr->mem_tag_format ? hints->ep_attr->mem_tag_format : 0xaaaaaaaaaaaaaaaa,  // any 64 bits
      .tx_ctx_cnt = 1,
      .rx_ctx_cnt = 1,
  };
  *info->domain_attr = domain_for(hints->domain_attr);
  *info->fabric_attr = (struct fi_fabric_attr){
      .name = copy_text(PROVIDER_NAME),
      .prov_name = copy_text(PROVIDER_NAME),
      .prov_version = FI_VERSION(PROTOCOL_VERSION, 0),
      .api_version = version,
  };
  return info;
}

int info_get(uint32_t version, const char *node, const char *service, uint64_t flags, const struct fi_info *hints,
             struct fi_info **info) {
  *info = NULL;
  if (!settings()) return -FI_EINVAL;
  struct fi_info *complete = info_copy(hints);  // which has all attributes
  if (!node && !service && satisfiable(complete)) *info = offer_for(complete, version);
  info_free(complete);
  return *info ? 0 : -FI_ENODATA;
}
